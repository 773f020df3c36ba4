package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// transferTimeout is the timeout of a leadership transfer.
const transferTimeout = 10 * time.Second

// successorTimeout is the timeout for polling the other voters' progress. A voter that takes longer
// would also be slow to take over.
const successorTimeout = 500 * time.Millisecond

// errNoSuccessor is returned when no other voter is reachable.
var errNoSuccessor = errors.New("no other voter is reachable")

// HandOver transfers leadership to the most up-to-date voter, and returns that voter's ID once this
// node has stepped down. On a follower it does nothing and returns "". If no other voter is
// reachable or ctx is done first, it fails and this node remains the leader.
//
// Writes in flight are drained first, so the transfer leaves none with an unknown outcome.
func (n *Node) HandOver(ctx context.Context) (toID string, err error) {
	if n.raft.State() != raft.Leader {
		return "", nil
	}
	return n.leader.transfer(ctx, n.leader.successors(ctx))
}

// successors returns the reachable other voters, the most up-to-date first. Raft would choose
// without contacting them, and might pick one that is down.
func (l *leaderState) successors(ctx context.Context) []raft.Server {
	ctx, cancel := context.WithTimeout(ctx, successorTimeout)
	defer cancel()
	var mu sync.Mutex
	voters, reached := votersOf(l.raft.servers(), l.config.ID), make(map[raft.ServerID]registry.NodeStatus)
	inParallel(len(voters), func(i int) {
		if status, err := l.config.Peers.NodeStatus(ctx, string(voters[i].ID)); err == nil {
			mu.Lock()
			defer mu.Unlock()
			reached[voters[i].ID] = status
		}
	})
	voters = slices.DeleteFunc(voters, func(s raft.Server) bool { _, ok := reached[s.ID]; return !ok })
	slices.SortStableFunc(voters, func(x, y raft.Server) int {
		a, b := reached[x.ID], reached[y.ID]
		return cmp.Or(cmp.Compare(b.LastLogIndex, a.LastLogIndex), cmp.Compare(b.AppliedIndex, a.AppliedIndex))
	})
	return voters
}

// transfer transfers leadership to the first target that accepts it.
//
// Raft fails entries that are in flight at the end of a term with "leadership lost", even if the
// new leader has all of them. So this node first stops accepting writes and drains the pending
// ones. If no target takes over, it resumes serving.
func (l *leaderState) transfer(ctx context.Context, targets []raft.Server) (toID string, err error) {
	if len(targets) == 0 {
		return "", errNoSuccessor
	}
	if !l.handingOver.CompareAndSwap(false, true) {
		return "", errors.New("a leadership transfer is already in progress")
	}
	defer l.handingOver.Store(false)
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	if r := l.leadership.Load(); r != nil {
		r.pause(true)
		defer r.pause(false)
		if err := l.drain(ctx, r); err != nil {
			return "", err
		}
	}
	asked := targets[0].ID
	for len(targets) > 0 {
		err = await(ctx, l.raft.LeadershipTransferToServer(targets[0].ID, targets[0].Address), transferTimeout)
		busy := errors.Is(err, raft.ErrLeadershipTransferInProgress)
		if !busy {
			asked, targets = targets[0].ID, targets[1:]
		}
		if l.raft.State() != raft.Leader {
			return string(asked), nil
		}
		switch {
		case busy:
			// Raft has given up on the previous target, but is still waiting for its response.
			retry.Sleep(ctx, 10*time.Millisecond)
		case err == nil:
			// Leadership was lost and immediately regained, which Raft does not report.
			err = errors.New("this node was reelected")
		}
		if ctx.Err() != nil {
			break
		}
	}
	return "", err
}

// pause makes the leader reject proposals, or accept them again.
func (r *leadership) pause(paused bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.paused = paused
}

// drain waits until every proposal of a paused leader has completed. Batches complete in order, so
// it queues a tick after them and waits for that.
func (l *leaderState) drain(ctx context.Context, r *leadership) error {
	last := l.replica.newUpkeep()
	if last == nil {
		return errors.New("this node has failed")
	}
	for queue := r.queue; ; {
		select {
		case queue <- last:
			queue = nil
		case <-last.done:
			return nil
		case <-r.ended:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// TransferLeadership implements [registry.Admin].
func (n *Node) TransferLeadership(ctx context.Context, toID string) error {
	if !n.leader.isServing() {
		return n.leader.notLeader()
	}
	targets := n.leader.successors(ctx)
	if toID != "" {
		if toID == n.config.ID {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "to"}, "node %s is already the leader", toID)
		}
		if _, voter, _ := n.raft.member(toID); !voter {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "to"}, "%s is not a voter of this cluster: see `holdfast cluster status`", toID)
		}
		// Raft accepts no writes during a transfer, and a transfer to an unreachable node can last
		// until that node returns.
		targets = slices.DeleteFunc(targets, func(s raft.Server) bool { return string(s.ID) != toID })
	}
	_, err := n.leader.transfer(ctx, targets)
	n.leader.answer(ctx, nil)
	if err != nil {
		return registry.Errorf(registry.CodeOverloaded, registry.Fields{RetryAfterMs: new(uint64(1000))},
			"leadership transfer failed: %v; find an up-to-date voter with `holdfast cluster status` and try again", err)
	}
	return nil
}
