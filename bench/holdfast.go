package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

type holdfast struct {
	*client.Client
	cluster *localcluster.Cluster
}

// buildHoldfast builds in the main module, to get the dependency versions of a release.
func buildHoldfast(ctx context.Context, work string) (binary string, err error) {
	binary = filepath.Join(work, "holdfast")
	return binary, build(ctx, binary, "./cmd/holdfast", "-C", "..")
}

func startHoldfast(ctx context.Context, work string, d disks, nodes int) (system, error) {
	binary, err := buildHoldfast(ctx, work)
	if err != nil {
		return nil, err
	}
	return startHoldfastBinary(ctx, binary, work, d, nodes)
}

func startHoldfastBinary(ctx context.Context, binary, work string, d disks, nodes int) (system, error) {
	h, err := startHoldfastCluster(ctx, localcluster.Options{Binary: binary, Dir: work, Nodes: nodes}, d)
	if h == nil {
		return nil, err
	}
	return h, err
}

// startHoldfastCluster also returns the cluster after an error, if the cluster has to be closed.
func startHoldfastCluster(ctx context.Context, options localcluster.Options, d disks) (_ *holdfast, err error) {
	// Nodes have another working directory.
	if options.Binary, err = filepath.Abs(options.Binary); err != nil {
		return nil, err
	}
	node := 0
	options.Volume = func(id, dir string) error {
		target, err := d.dataDir(node, "holdfast-"+id)
		node++
		if err != nil {
			return err
		}
		return os.Symlink(target, dir)
	}
	cluster, err := localcluster.NewCluster(options)
	if err != nil {
		return nil, err
	}
	h := &holdfast{cluster: cluster}
	if err := cluster.Start(); err != nil {
		return h, err
	}
	if err := cluster.AwaitReady(ctx); err != nil {
		return h, err
	}
	// As in the other systems, a write whose response was lost is not retried.
	h.Client, err = client.Dial(cluster.Addrs(), client.WithoutSessions(), cluster.Credentials())
	return h, err
}

// dialFollower returns a client whose first address is that of a follower. Watches stay at that address
// and are cheaper on the leader, so an election would otherwise decide which of two clusters is faster.
func (h *holdfast) dialFollower(ctx context.Context) (*client.Client, error) {
	leader, err := h.cluster.Leader(ctx)
	if err != nil {
		return nil, err
	}
	addrs := h.cluster.Addrs()
	if addrs[0] == h.cluster.Node(leader).Addr {
		slices.Reverse(addrs)
	}
	return client.Dial(addrs)
}

func (h *holdfast) Label() string { return fmt.Sprintf("Holdfast, %d nodes", h.cluster.Len()) }

func (h *holdfast) Memory(ctx context.Context) (sum uint64, err error) {
	for _, node := range h.cluster.Nodes() {
		bytes, err := residentMemory(ctx, "http://"+node.HTTPAddr+"/metrics")
		if err != nil {
			return 0, err
		}
		sum += bytes
	}
	return sum, nil
}

func (h *holdfast) Close() error {
	if h.Client != nil {
		_ = h.Client.Close() // the nodes are stopped next
	}
	return h.cluster.Close()
}
