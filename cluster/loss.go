package cluster

import (
	"context"
	"sync"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// A client that asks for work names the last positions that it has seen. If one is not in
// the history of the leader's state, a majority went back to earlier copies of its data, and
// acknowledged writes are lost. The client then gets no work until somebody has confirmed
// the loss: it may have done work of which the state has no record any more.

// missing are the lost writes that clients have named while this node led.
type missing struct {
	mu     sync.Mutex
	writes registry.MissingWrites
}

// checkSeen refuses a command that asks for work if its client has seen writes which the
// state does not have.
func (n *Node) checkSeen(ctx context.Context, c *fsm.Command) error {
	seen := registry.OptionsFrom(ctx).Seen
	if _, lacks := n.lacks(seen); !lacks {
		return nil
	}
	claimant := c.Claimant()
	if claimant == nil {
		return nil
	}
	// The client may have seen a later leader than this node, or a follower that was ahead
	// of it. After the barrier the state has every write that anybody was told of.
	if err := n.readBarrier(ctx); err != nil {
		return err
	}
	lost, lacks := n.lacks(seen)
	if !lacks {
		return nil
	}
	n.noteMissing(lost, claimant.OwnerID)
	return registry.Errorf(registry.CodeHistoryLost, registry.Fields{},
		"the cluster has lost writes that it acknowledged: this client has seen revision %d, and the state does not have it any more. "+
			"So nothing was done, and the client gets no work until somebody has looked at `holdfast cluster status` and confirmed by `holdfast cluster accept-loss`", lost.Revision)
}

// lacks returns the latest position of a client that the state does not have, with the
// client's fencing token. It ignores numbers that no history of the cluster can have reached
// by now: AcceptLoss goes on above the greatest number, and could come to the end of them.
func (n *Node) lacks(seen *registry.Seen) (lost registry.MissingWrites, lacks bool) {
	if seen == nil {
		return lost, false
	}
	var at fsm.Position
	n.replica.machine.Read(func(v fsm.View) {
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
	most, err := n.firstNumber(at, registry.MissingWrites{})
	if err != nil {
		most = maxFirstNumber // AcceptLoss says what is wrong
	}
	if seen.FencingToken <= most {
		lost.FencingToken = seen.FencingToken
	}
	return lost, lost.Revision <= most
}

// firstNumber is above all revisions and fencing tokens that any history of the cluster
// can have given, and above the numbers that clients have named.
func (n *Node) firstNumber(at fsm.Position, named registry.MissingWrites) (uint64, error) {
	return firstNumber(n.config.Clock.WallMs(), max(at.Revision, at.Fencing, named.Revision, named.FencingToken), n.config.FencingFloor)
}

// noteMissing keeps the greatest revision and fencing token of lost writes, and raises an
// alarm about the first.
func (n *Node) noteMissing(lost registry.MissingWrites, ownerID string) {
	n.missing.mu.Lock()
	defer n.missing.mu.Unlock()
	n.forgetAccepted()
	known := &n.missing.writes
	if known.Revision == 0 {
		known.SinceMs = n.config.Clock.WallMs()
		n.alarm(watchdogMissing, "the cluster has lost writes that a client has seen, which gets no work any more: see `holdfast cluster status`, then confirm by `holdfast cluster accept-loss`",
			"revision", lost.Revision, "owner", ownerID)
	}
	if lost.Revision > known.Revision {
		known.Revision, known.Word, known.OwnerID = lost.Revision, lost.Word, rules.CutText(ownerID, 64)
	}
	known.FencingToken = max(known.FencingToken, lost.FencingToken)
}

// missingWrites are the lost writes that clients have named, unless their loss was accepted
// since.
func (n *Node) missingWrites() registry.MissingWrites {
	n.missing.mu.Lock()
	defer n.missing.mu.Unlock()
	n.forgetAccepted()
	return n.missing.writes
}

// forgetAccepted forgets lost writes once their loss was accepted. The lock must be held.
func (n *Node) forgetAccepted() {
	known := &n.missing.writes
	if known.Revision == 0 {
		return
	}
	n.replica.machine.Read(func(v fsm.View) {
		if !v.Lacks(known.Revision, known.Word) {
			*known = registry.MissingWrites{}
		}
	})
}

// AcceptLoss implements registry.Losses.
func (n *Node) AcceptLoss(ctx context.Context) error {
	if n.leadership.Load() == nil {
		n.answer(ctx, nil)
		return n.notLeader()
	}
	status, err := n.ClusterStatus(ctx)
	if err != nil {
		return err
	}
	named := status.Missing()
	if named.Revision == 0 {
		return nil
	}
	first, err := n.firstNumber(n.replica.position(), named)
	if err != nil {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "clock"}, "nothing was done: %v", err)
	}
	_, err = n.Propose(ctx, func(decide.Records) (fsm.Command, error) {
		return fsm.Command{Body: &fsm.AcceptLoss{First: first}}, nil
	})
	return err
}
