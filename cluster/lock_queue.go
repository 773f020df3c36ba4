package cluster

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/lockqueue"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file connects the queues for locks to the proposer. See docs/design/adr/0056-lock-queue.md.

// firstTurnsBytes is the part of an entry that turns may take ahead of the queued writes, which include
// the renewals.
const firstTurnsBytes = fsm.MaxEntryBytes / 4

func (n *Node) newLockQueues(r *leadership) *lockqueue.Queues {
	return lockqueue.New(lockqueue.Config{
		Machine: n.replica.machine, NowMs: r.clock.stampMs, Wake: func() { wake(r.turnsDue) }, Ended: r.ended, NotLeader: n.leader.notLeader,
		Granted: func(waited time.Duration) { n.metrics.lockWaitSeconds.Observe(waited.Seconds()) },
	})
}

// LockQueues returns nil on a follower.
func (l nodeLog) LockQueues() *lockqueue.Queues {
	if r := l.leader.leadership.Load(); r != nil {
		return r.locks
	}
	return nil
}

// WaitForTurn makes the checks that may block, which the proposer cannot make, and then queues the call.
func (l nodeLog) WaitForTurn(ctx context.Context, call *lockqueue.Call) (out lockqueue.Outcome) {
	defer func() { l.leader.answer(ctx, outcome{result: out.Result, entry: out.Entry}.position()) }()
	r := l.leader.serving(ctx)
	if r == nil {
		return lockqueue.Outcome{Err: l.leader.notLeader()}
	}
	if err := l.checkSeen(ctx, &call.Claim); err != nil {
		return lockqueue.Outcome{Err: err}
	}
	out = r.locks.Wait(ctx, call)
	if registry.CodeOf(out.Err) == registry.CodeUnauthenticated {
		out.Err = rules.ErrTokenLost(call.Caller)
	}
	return out
}

// roomForTurns returns the room in a batch of this size. The last turn may exceed the room, so half of the
// entry's bytes and one turn's commands stay spare.
func (p *proposer) roomForTurns(bytes int) int {
	turns := (fsm.MaxEntryCommands-len(p.batch))/2 - 1
	return min(fsm.MaxEntryBytes/2-bytes, turns*lockqueue.TurnBytes)
}

// turnInFlight is a turn with the proposals of its commands.
type turnInFlight struct {
	*lockqueue.Turn
	proposals []*proposal
}

// admitTurns returns the proposals for those turns that may be written, and fails the others.
func (p *proposer) admitTurns(turns []*lockqueue.Turn) (admitted []*proposal) {
	for _, turn := range turns {
		proposals, err := p.proposalsOf(turn)
		if err != nil {
			turn.Fail(err)
			continue
		}
		admitted = append(admitted, proposals...)
		p.turns = append(p.turns, turnInFlight{turn, proposals})
	}
	return admitted
}

func (p *proposer) proposalsOf(turn *lockqueue.Turn) (proposals []*proposal, err error) {
	commands, err := turn.Commands()
	if err != nil {
		return nil, err
	}
	if rejection := p.leadership.checkOpen(p.notLeader); rejection != nil {
		return nil, rejection
	}
	for _, command := range commands {
		encoded, err := p.replica.machine.Encode(command)
		if err == nil {
			err = p.quota.check(&command, len(encoded), uint64(p.quota.proposed.Load()))
		}
		if err != nil {
			return nil, err
		}
		proposals = append(proposals, &proposal{command: encoded, done: make(chan outcome, 1)})
	}
	return proposals, nil
}

// finishTurns passes the outcomes of an entry to the turns in it.
func (p *proposer) finishTurns() {
	for _, turn := range p.turns {
		var out outcome
		var results []fsm.Result
		for _, proposed := range turn.proposals {
			out = <-proposed.done
			results = append(results, out.result)
		}
		if out.err != nil {
			turn.Fail(out.err)
			continue
		}
		turn.Applied(results, out.entry)
	}
	p.turns = nil
}
