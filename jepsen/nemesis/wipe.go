package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// drawWipe has a majority lose its disks, and come back empty as a supervisor
// starts it, first without the rest and then beside it. These nodes have to wait.
// Then they get their data back, as from disks that were away. Those that formed a
// cluster of their own keep what they have: then the old one never serves again.
func drawWipe(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	nodes := w.Cluster.Nodes()
	random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	wiped, rest := nodes[:len(nodes)/2+1], nodes[len(nodes)/2+1:]
	aside := func(n *localcluster.Node) string { return n.DataDir + ".aside" }
	return Fault{
		Detail: "empty disks: " + namesOf(wiped, leader) + "; away: " + namesOf(rest, leader),
		Stops:  true,
		// Longer than nodes need to meet and to elect.
		Hold: between(random, 4*time.Second, 6*time.Second),
		Begin: func(ctx context.Context) error {
			if err := each(ctx, nodes, 0, (*localcluster.Node).Kill); err != nil {
				return err
			}
			for _, n := range wiped {
				if err := errors.Join(os.Rename(n.DataDir, aside(n)), os.Mkdir(n.DataDir, 0o750), n.Start()); err != nil {
					return err
				}
			}
			return nil
		},
		End: func(ctx context.Context) error {
			for _, n := range rest {
				if err := n.Start(); err != nil {
					return err
				}
			}
			pass(ctx, 2*time.Second)
			for _, n := range wiped {
				if id, err := w.clusterOf(ctx, n); err != nil || id != "" {
					return err
				}
			}
			for _, n := range wiped {
				if err := errors.Join(n.Kill(), os.RemoveAll(n.DataDir), os.Rename(aside(n), n.DataDir)); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// clusterOf returns the cluster that a node says it belongs to, "" for none.
func (w *World) clusterOf(ctx context.Context, n *localcluster.Node) (id string, err error) {
	admin, err := w.Dial(n.Bind)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, admin.Close()) }()
	status, err := admin.ClusterStatus(ctx)
	if err != nil {
		return "", fmt.Errorf("status of %s, which has an empty disk: %w", n.ID, err)
	}
	return status.ClusterID, nil
}
