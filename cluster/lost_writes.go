package cluster

import (
	"context"
	"sync"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// A client that claims work reports the last positions that it has seen. If one of them is not in
// the leader's history, a majority was rolled back to earlier copies of its data and acknowledged
// writes are lost. The client then gets no work until an operator accepts the loss, because it may
// have done work that the state has no record of.

// lossReports holds the lost writes that clients reported while this node was the leader.
type lossReports struct {
	*env
	replica *replica
	mu      sync.Mutex
	writes  registry.MissingWrites
}

// checkSeen rejects a claim if its client has seen writes that the state does not contain.
func (n *Node) checkSeen(ctx context.Context, c *fsm.Command) error {
	seen := registry.OptionsFrom(ctx).Seen
	if _, lacks := n.missing.lacks(seen); !lacks {
		return nil
	}
	claimant := c.Claimant()
	if claimant == nil {
		return nil
	}
	// The client may have seen a later leader, or a follower that was ahead of this node. After the
	// barrier, the state has every write that any client was told of.
	if err := n.readBarrier(ctx); err != nil {
		return err
	}
	lost, lacks := n.missing.lacks(seen)
	if !lacks {
		return nil
	}
	n.missing.note(lost, claimant.OwnerID)
	return registry.Errorf(registry.CodeHistoryLost, registry.Fields{},
		"the cluster has lost acknowledged writes: this client has seen revision %d, which is missing from the state; "+
			"nothing was changed, and the client gets no work until an operator reviews `holdfast cluster status` and runs `holdfast cluster accept-loss`", lost.Revision)
}

// lacks returns the client's latest position that the state does not contain, along with the
// client's fencing token. It ignores numbers that no history of this cluster can have reached,
// since [Node.AcceptLoss] resumes above the highest one and could exhaust the number space.
func (w *lossReports) lacks(seen *registry.Seen) (lost registry.MissingWrites, lacks bool) {
	if seen == nil {
		return lost, false
	}
	var at fsm.Position
	w.replica.machine.Read(func(v fsm.View) {
		at = v.Position()
		for _, p := range seen.Positions {
			if v.Lacks(p.Revision, p.Word) && p.Revision > lost.Revision {
				lost.Revision, lost.Word = p.Revision, p.Word
			}
		}
	})
	if lost.Revision == 0 {
		return lost, false
	}
	most, err := w.firstNumber(at, registry.MissingWrites{})
	if err != nil {
		most = maxFirstNumber // AcceptLoss reports the error
	}
	if seen.FencingToken <= most {
		lost.FencingToken = seen.FencingToken
	}
	return lost, lost.Revision <= most
}

// firstNumber returns a number above every revision and fencing token that any history of this
// cluster can have issued, and above those that clients have reported.
func (w *lossReports) firstNumber(at fsm.Position, named registry.MissingWrites) (uint64, error) {
	return firstNumber(w.config.Clock.WallMs(), max(at.Revision, at.Fencing, named.Revision, named.FencingToken), w.config.FencingFloor)
}

// note records the highest revision and fencing token of the lost writes, and raises an
// alarm on the first report.
func (w *lossReports) note(lost registry.MissingWrites, ownerID string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.forgetAccepted()
	known := &w.writes
	if known.Revision == 0 {
		known.SinceMs = w.config.Clock.WallMs()
		w.alarms.raise(watchdogMissing, "the cluster has lost writes that a client has seen, so that client gets no work: review `holdfast cluster status`, then run `holdfast cluster accept-loss`",
			"revision", lost.Revision, "owner", ownerID)
	}
	if lost.Revision > known.Revision {
		known.Revision, known.Word, known.OwnerID = lost.Revision, lost.Word, rules.CutText(ownerID, 64)
	}
	known.FencingToken = max(known.FencingToken, lost.FencingToken)
}

// unaccepted returns the lost writes that clients have reported and no operator has accepted.
func (w *lossReports) unaccepted() registry.MissingWrites {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.forgetAccepted()
	return w.writes
}

// forgetAccepted clears the lost writes once their loss has been accepted. w.mu must be held.
func (w *lossReports) forgetAccepted() {
	known := &w.writes
	if known.Revision == 0 {
		return
	}
	w.replica.machine.Read(func(v fsm.View) {
		if !v.Lacks(known.Revision, known.Word) {
			*known = registry.MissingWrites{}
		}
	})
}

// AcceptLoss implements [registry.Losses].
func (n *Node) AcceptLoss(ctx context.Context) error {
	if !n.leader.isServing() {
		n.leader.answer(ctx, nil)
		return n.leader.notLeader()
	}
	status, err := n.ClusterStatus(ctx)
	if err != nil {
		return err
	}
	named := status.Missing()
	if named.Revision == 0 {
		return nil
	}
	first, err := n.missing.firstNumber(n.replica.position(), named)
	if err != nil {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "clock"}, "nothing was changed: %v", err)
	}
	_, err = n.Propose(ctx, always(&fsm.AcceptLoss{First: first}))
	return err
}
