package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/registry"
)

// operatorTimeout bounds an admin call.
const operatorTimeout = 30 * time.Second

// moveTimeout bounds a leadership transfer, which is allowed to fail.
const moveTimeout = 5 * time.Second

// mayFail returns nil for the errors that are expected during faults, and err otherwise.
func mayFail(err error) error {
	switch registry.CodeOf(err) {
	case 0, registry.CodeNotLeader, registry.CodeNoLeader, registry.CodeOverloaded, registry.CodeOutcomeUnknown:
		return nil
	}
	return err
}

func drawTransfer(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	nodes := w.Cluster.Nodes()
	count := 1 + random.IntN(3)
	var to []string
	for range count {
		to = append(to, nodes[random.IntN(len(nodes))].ID)
	}
	return Fault{
		Detail: fmt.Sprintf("transfer leadership from %s to %s", leader.ID, text(to)),
		Hold:   between(random, 100*time.Millisecond, time.Second),
		Begin: func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, moveTimeout)
			defer cancel()
			for _, id := range to {
				err := w.Admin.TransferLeadership(ctx, id)
				if registry.CodeOf(err) == registry.CodeInvalidArgument {
					continue // already the leader
				}
				if err := mayFail(err); err != nil {
					return fmt.Errorf("transfer leadership to %s: %w", id, err)
				}
			}
			return nil
		},
	}
}

func drawSnapshots(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	nodes := w.Cluster.Nodes()
	count := 2 + random.IntN(6)
	var struck []*localcluster.Node
	for range count {
		struck = append(struck, nodes[random.IntN(len(nodes))])
	}
	return Fault{
		Detail: "snapshots of " + namesOf(struck, leader),
		Hold:   between(random, 100*time.Millisecond, time.Second),
		Begin: func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, operatorTimeout)
			defer cancel()
			return each(ctx, struck, 50*time.Millisecond, func(n *localcluster.Node) error { return w.takeSnapshot(ctx, n) })
		},
	}
}

// takeSnapshot asks one node to take a snapshot.
func (w *World) takeSnapshot(ctx context.Context, n *localcluster.Node) (err error) {
	admin, err := w.Dial(n.Bind)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, admin.Close()) }()
	if err := mayFail(admin.TakeSnapshot(ctx)); err != nil {
		return fmt.Errorf("snapshot of %s: %w", n.ID, err)
	}
	return nil
}

// mayLeave returns the one node that must stay, and those that may be replaced. Clients start with
// the initial addresses, and only runs with [drawReplace] are prepared for all of those to be gone.
func (w *World) mayLeave() (stays *localcluster.Node, others []*localcluster.Node) {
	nodes := w.Cluster.Nodes()
	return nodes[0], nodes[1:]
}

// drawMembership replaces a node with a new one.
func drawMembership(w *World, random *rand.Rand, leader *localcluster.Node) Fault {
	_, nodes := w.mayLeave()
	leaves := nodes[random.IntN(len(nodes))]
	first := random.IntN(2) == 0
	detail := "add a node, then remove "
	if first {
		detail = "remove a node, then add another: "
	}
	return Fault{
		Detail: detail + nameOf(leaves, leader),
		Begin: func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 2*operatorTimeout)
			defer cancel()
			steps := []func(context.Context) error{w.joinOne, func(ctx context.Context) error { return w.remove(ctx, leaves) }}
			if first {
				steps[0], steps[1] = steps[1], steps[0]
			}
			for _, step := range steps {
				if err := step(ctx); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// joinOne adds a new node. It retries until it succeeds, because a request whose response was lost
// may already have added the node.
func (w *World) joinOne(ctx context.Context) error {
	n, err := w.Cluster.Join()
	if err != nil {
		return err
	}
	return w.insist(ctx, func() error { return w.Admin.AddMember(ctx, n.ID, n.Addr, false) }, "add "+n.ID)
}

func (w *World) remove(ctx context.Context, n *localcluster.Node) error {
	if err := w.insist(ctx, func() error { return w.Admin.RemoveMember(ctx, n.ID, false) }, "remove "+n.ID); err != nil {
		return err
	}
	return w.Cluster.Leave(n)
}

// unreachableLimit is how long the leader may call a voter unreachable although no fault is active.
// After a voter has moved, the leader's calls go to the silent former address until the keepalive
// closes their connection, which takes up to 13 s.
const unreachableLimit = 15 * time.Second

// insist retries a membership change until it succeeds.
func (w *World) insist(ctx context.Context, change func() error, what string) error {
	began := time.Now()
	for {
		err := change()
		if err == nil {
			return nil
		}
		mayHaveMoved := w.moves > 0 && isVoterUnreachable(err) && time.Since(began) < unreachableLimit
		transient := mayFail(err) == nil || mayHaveMoved
		if !transient || ctx.Err() != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		pass(ctx, 100*time.Millisecond)
	}
}

// isVoterUnreachable reports whether the leader has refused a change because a voter did not report
// its health.
func isVoterUnreachable(err error) bool {
	refusal, ok := errors.AsType[*registry.Error](err)
	return ok && refusal.Fields.Field == "id" && strings.Contains(refusal.Error(), " is unreachable")
}
