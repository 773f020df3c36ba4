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
	killed  *localcluster.Node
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
	binary, err := filepath.Abs(binary) // nodes have another working directory
	if err != nil {
		return nil, err
	}
	node := 0
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: work, Nodes: nodes, Volume: func(id, dir string) error {
		target, err := d.dataDir(node, "holdfast-"+id)
		node++
		if err != nil {
			return err
		}
		return os.Symlink(target, dir)
	}})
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
	h.Client, err = client.Dial(cluster.Addrs(), client.WithoutSessions())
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

func (h *holdfast) KillLeader(ctx context.Context) error {
	leader, err := h.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	h.killed = h.cluster.Node(leader)
	return h.killed.Kill()
}

func (h *holdfast) Revive(ctx context.Context) error {
	if err := h.killed.Start(); err != nil {
		return err
	}
	return h.killed.AwaitReady(ctx)
}

func (h *holdfast) Close() error {
	if h.Client != nil {
		_ = h.Client.Close() // the nodes are stopped next
	}
	return h.cluster.Close()
}
