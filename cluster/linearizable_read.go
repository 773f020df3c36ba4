package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxReadWait is the timeout of a read whose context has no deadline.
const maxReadWait = 10 * time.Second

// Read implements [decide.Log]. The read is linearizable unless ctx asks for [registry.Stale].
func (n *Node) Read(ctx context.Context, read func(fsm.View)) error {
	if registry.OptionsFrom(ctx).ReadLevel == registry.Stale {
		if err := n.replica.notBroken(); err != nil {
			return err
		}
	} else if err := n.readBarrier(ctx); err != nil {
		n.leader.answer(ctx, nil)
		return err
	}
	// Take the position under the same lock, so that the response reports the revision that was
	// read.
	var at fsm.Position
	n.replica.machine.Read(func(v fsm.View) {
		read(v)
		at = v.Position()
	})
	n.leader.answer(ctx, &at)
	return nil
}

// AwaitReady implements [decide.Log]. Only the leader waits, because it is the first to learn which
// processes are ready and the claim must go to it anyway.
func (n *Node) AwaitReady(ctx context.Context, kinds []string, waitMs uint64, done func(fsm.View) bool) error {
	r := n.leader.serving(ctx)
	if r == nil {
		n.leader.answer(ctx, nil)
		return n.leader.notLeader()
	}
	if _, lacks := n.missing.lacks(registry.OptionsFrom(ctx).Seen); lacks {
		return nil // the claim itself is rejected, unless this node is merely lagging
	}
	claimable := func(v fsm.View) bool {
		if n.checkToken(ctx, v) != nil {
			return true // end the wait without showing the state to done
		}
		if n.quota.holdsBackFreshJobs(v) {
			v = v.StartedFirst()
		}
		if n.valueStore.unreadable() {
			v = v.WithoutStore()
		}
		return done(v)
	}
	if err := n.replica.waiting.Await(ctx, kinds, waitMs, r.ended, n.replica.machine.Read, claimable); err != nil {
		return registry.Errorf(registry.CodeOverloaded, registry.Fields{RetryAfterMs: new(uint64(retryHintMs))},
			"request canceled or timed out while waiting for work: nothing was changed")
	}
	return nil
}

// readBarrier blocks until every write acknowledged before the call has been applied locally.
//
// This is the ReadIndex protocol (Raft dissertation, section 6.4) with two differences. The term is
// confirmed by asking the voters for theirs, since [raft.Raft.VerifyLeader] also counts non-voters
// and responses to heartbeats sent before the call. And the commit index is usable immediately,
// because a serving leader has applied its term's takeover, which follows every entry committed
// earlier.
//
//  1. Check that this node serves term T: it has proposed and applied T's takeover.
//  2. Take Raft's commit index as the read index.
//  3. Wait until a quorum of voters, asked after the call began, reports term T. None of them had
//     voted in a later term, so no later leader existed or had acknowledged a write when the call
//     began.
//  4. Check that this node still serves term T.
//  5. Wait until the state machine has applied the read index.
//  6. The caller then reads under the read lock.
func (n *Node) readBarrier(ctx context.Context) error {
	r := n.leader.serving(ctx)
	if r == nil {
		return n.leader.notLeader()
	}
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, maxReadWait)
		defer cancel()
	}
	index := n.raft.CommitIndex()
	begin := time.Now()
	defer func() { n.metrics.barrierSeconds.Observe(time.Since(begin).Seconds()) }()
	if err := r.confirms.Await(ctx); err != nil {
		return n.notConfirmed(err)
	}
	if n.leader.leadership.Load() != r || n.raft.CurrentTerm() != r.term || n.raft.State() != raft.Leader {
		return n.leader.notLeader()
	}
	if err := n.replica.awaitApplied(ctx, index); err != nil {
		return n.notConfirmed(err)
	}
	return nil
}

// notConfirmed returns the error for a read that could not be made linearizable.
func (n *Node) notConfirmed(err error) error {
	if e, ok := err.(*registry.Error); ok {
		return e
	}
	return registry.Errorf(registry.CodeNoLeader, registry.Fields{},
		"node %s timed out confirming its leadership: nothing was read, try again", n.config.ID)
}

// CatchUp blocks until this node, leader or follower, has applied every write acknowledged before
// the call. Errors: NotLeader, NoLeader.
func (n *Node) CatchUp(ctx context.Context) error {
	if n.leader.isServing() {
		return n.readBarrier(ctx)
	}
	leader := n.leader.notLeader()
	if leader.Fields.LeaderID == "" {
		return leader
	}
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, maxReadWait)
		defer cancel()
	}
	index, err := n.readIndexOf(ctx, leader.Fields.LeaderID)
	if err == nil {
		err = n.replica.awaitApplied(ctx, index)
	}
	var refusal *registry.Error
	if err == nil || errors.As(err, &refusal) {
		return err
	}
	return registry.Errorf(registry.CodeNoLeader, registry.Fields{},
		"node %s failed to catch up with the leader, try again: %v", n.config.ID, err)
}

// readIndexOf asks the leader for a read index. It gives up once another node leads, because a leader
// that has frozen never responds.
func (n *Node) readIndexOf(ctx context.Context, leaderID string) (uint64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for ctx.Err() == nil {
			changed := n.leader.changes()
			if current := n.raft.leaderID(); current != "" && current != leaderID {
				cancel()
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}()
	return n.config.Peers.ReadIndex(ctx, leaderID)
}

// ReadIndex returns a log index that covers every write acknowledged before the call. A follower
// that has applied it can serve a linearizable read. Errors: NotLeader, NoLeader.
func (n *Node) ReadIndex(ctx context.Context) (uint64, error) {
	if err := n.readBarrier(ctx); err != nil {
		return 0, err
	}
	return n.replica.applied.Load(), nil
}

// CurrentTerm returns this node's Raft term. Linearizable reads on the leader depend on it, and on
// Raft persisting a new term before it votes in that term.
func (n *Node) CurrentTerm() uint64 { return n.raft.CurrentTerm() }
