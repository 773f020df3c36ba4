package nemesis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// upgradeTimeout bounds how long a node may take to refuse a newer format, and
// the cluster to raise its own.
const upgradeTimeout = 30 * time.Second

// Program is a version of the nodes' program.
type Program struct {
	Name   string `json:"name"`
	Binary string `json:"binary"`
	// Format is the newest format that it reads.
	Format uint32 `json:"format"`
}

// stepsOfUpgrade are up while the format is held back, back again, and up for good.
const stepsOfUpgrade = 3

// drawUpgrade draws the next step of the upgrades under load, from each program to the
// next one. When a format was raised, a node that is started with the old program has
// to refuse.
func drawUpgrade(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	nodes := w.Cluster.Nodes()
	random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	// The last upgrade for good is repeated until the run ends.
	step := min(w.upgrades, stepsOfUpgrade*(len(w.Programs)-1)-1)
	w.upgrades++
	from, to := w.Programs[step/stepsOfUpgrade], w.Programs[step/stepsOfUpgrade+1]
	names := namesOf(nodes, leader)
	switch step % stepsOfUpgrade {
	case 0:
		return Fault{Detail: fmt.Sprintf("upgrade %s to %s, format pinned: %s", from.Name, to.Name, names), Begin: func(ctx context.Context) error {
			return roll(ctx, nodes, to.Binary, fmt.Sprint("--hold-format=", from.Format))
		}}
	case 1:
		return Fault{Detail: fmt.Sprintf("downgrade to %s: %s", from.Name, names), Begin: func(ctx context.Context) error {
			return roll(ctx, nodes, from.Binary)
		}}
	default:
		return Fault{Detail: fmt.Sprintf("upgrade %s to %s permanently: %s", from.Name, to.Name, names), Begin: func(ctx context.Context) error {
			if err := roll(ctx, nodes, to.Binary); err != nil || to.Format == from.Format {
				return err
			}
			return w.refuseOldProgram(ctx, nodes[0], from, to)
		}}
	}
}

// roll restarts one node after the other with a program.
func roll(ctx context.Context, nodes []*localcluster.Node, binary string, flags ...string) error {
	return each(ctx, nodes, 0, func(n *localcluster.Node) error {
		if err := n.Stop(); err != nil {
			return err
		}
		return startWith(ctx, n, binary, flags...)
	})
}

func startWith(ctx context.Context, n *localcluster.Node, binary string, flags ...string) error {
	n.Use(binary, flags...)
	if err := n.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, restartTimeout)
	defer cancel()
	return n.AwaitReady(ctx)
}

// refuseOldProgram waits until the format is raised, and starts a node with the
// old program, which must end by itself.
func (w *World) refuseOldProgram(ctx context.Context, n *localcluster.Node, from, to Program) error {
	ctx, cancel := context.WithTimeout(ctx, upgradeTimeout)
	defer cancel()
	for raised := false; !raised; {
		status, err := w.Admin.ClusterStatus(ctx)
		if ctx.Err() != nil {
			return fmt.Errorf("the format was not raised: %+v, %w", status, err)
		}
		raised = err == nil && len(status.Members) > 0
		for _, m := range status.Members {
			raised = raised && m.Format == to.Format
		}
	}
	if err := n.Stop(); err != nil {
		return err
	}
	w.expectEnd(n.ID)
	old := history.OldBinary{Node: n.ID, FromNs: w.Recorder.NowNs()}
	n.Use(from.Binary)
	if err := n.Start(); err != nil {
		return err
	}
	err := n.AwaitCrash(ctx)
	old.ToNs = w.Recorder.NowNs()
	w.Recorder.OldBinary(old)
	if err != nil {
		return fmt.Errorf("the old binary did not reject the new format: %w", err)
	}
	return startWith(ctx, n, to.Binary)
}
