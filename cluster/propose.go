package cluster

import (
	"context"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/writegroup"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file takes a write from its decision to the proposer's queue, and waits for its outcome.

// Propose implements [decide.Log].
func (n *Node) Propose(ctx context.Context, decide decide.Decision) (fsm.Result, error) {
	out, err := n.proposeEntry(ctx, decide)
	n.leader.answer(ctx, out.position())
	return out.result, err
}

// always returns the decision for a command that does not depend on the state.
func always(body fsm.Body) decide.Decision {
	return func(decide.Records) (fsm.Command, error) { return fsm.Command{Body: body}, nil }
}

func (n *Node) proposeEntry(ctx context.Context, decide decide.Decision) (_ outcome, err error) {
	ctx, end := n.traceProposal(ctx)
	defer func() { end(err) }()
	p, err := n.enqueue(ctx, decide)
	if err != nil {
		return outcome{}, err
	}
	return n.await(ctx, p)
}

// StartProposal is like [Node.Propose], but returns once the command is queued. The caller must call
// wait, once.
func (n *Node) StartProposal(ctx context.Context, decide decide.Decision) (wait func() (fsm.Result, error)) {
	p, err := n.enqueue(ctx, decide)
	return func() (fsm.Result, error) {
		var out outcome
		if err == nil {
			out, err = n.await(ctx, p)
		}
		n.leader.answer(ctx, out.position())
		return out.result, err
	}
}

// enqueue decides a command and queues it. The caller must await the proposal.
func (n *Node) enqueue(ctx context.Context, decide decide.Decision) (_ *proposal, err error) {
	// Take the queue before deciding. Its proposals are written only in this term, so a decision is
	// never applied in a later one.
	r := n.leader.serving(ctx)
	if r == nil {
		return nil, n.leader.notLeader()
	}
	c, err := decide(n.replica.machine)
	if err != nil {
		return nil, err
	}
	n.quota.restrictClaim(&c, &n.valueStore)
	n.quota.discardText(&c)
	n.quota.delayRows(&c)
	kind := c.Body.Kind()
	alone := kind == fsm.KindMendClock || kind == fsm.KindSkipTime || kind == fsm.KindAcceptLoss
	p := &proposal{alone: alone, claims: kind == fsm.KindClaimNextLease, done: make(chan outcome, 1)}
	p.byPerson = c.Caller != nil && rules.IsPerson(registry.OptionsFrom(ctx).Caller)
	if p.command, err = n.encode(ctx, r, c); err != nil {
		return nil, err
	}
	p.bytes = len(p.command)
	if batch, ok := c.Body.(*fsm.Batch); ok {
		p.bytes += batch.OmittedBytes()
	}
	if size, limit := uint64(p.bytes), uint64(maxCommandBytes); size > limit {
		return nil, registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "request", Limit: &limit, Value: &size},
			"the request encodes to a command of %d bytes, but the limit is %d", size, limit)
	}
	bytes := int64(p.bytes)
	inFlight := n.quota.proposed.Add(bytes) - bytes
	defer func() {
		if err != nil {
			n.quota.proposed.Add(-bytes)
		}
	}()
	if err := n.quota.check(&c, p.bytes, uint64(inFlight)); err != nil {
		return nil, err
	}
	if err := n.checkSeen(ctx, &c); err != nil {
		return nil, err
	}
	p.releases, _ = c.Body.(*fsm.CompleteProcessLease)
	p.replayCounters = n.metrics.replay.countersOf(n.replica.machine, &c)
	if proceed := n.inviteClaim(&c); proceed != nil {
		p.invites = true
		defer proceed()
	}
	if group, arrive := writegroup.Awaiting(ctx); group != nil {
		p.group = group
		defer arrive()
	}
	if refusal := r.enqueue(p, n.leader.notLeader); refusal != nil {
		return nil, refusal
	}
	return p, nil
}

// inviteClaim chooses a waiting claim to follow a registration into its log entry, which saves the job
// a commit. It returns nil if there is none, or if the claim would probably get nothing.
func (n *Node) inviteClaim(c *fsm.Command) (proceed func()) {
	if batch, ok := c.Body.(*fsm.Batch); ok {
		c = &batch.Commands()[0]
	}
	register, ok := c.Body.(*fsm.RegisterProcess)
	if ok {
		n.replica.machine.Read(func(v fsm.View) { ok = v.WouldBeReady(&register.Registration) && !n.quota.holdsBackFreshJobs(v) })
	}
	if !ok {
		return nil
	}
	return n.replica.waiting.Invite(register.Registration.Identity.Kind)
}

func (n *Node) await(ctx context.Context, p *proposal) (outcome, error) {
	defer n.quota.proposed.Add(-int64(p.bytes))
	select {
	case out := <-p.done:
		n.traceEntry(ctx, out.times)
		if out.err != nil {
			return out, out.err
		}
		p.countReplayProblems(&out.result)
		// The state machine cannot tell a replaced token from a revoked one.
		if refusal := out.result.Refusal; p.byPerson && refusal != nil && refusal.Code == registry.CodeUnauthenticated {
			out.result.Refusal = rules.ErrSignInLost()
		}
		return out, nil
	case <-ctx.Done():
	}
	if p.giveUp() {
		return outcome{}, registry.Errorf(registry.CodeOverloaded, registry.Fields{RetryAfterMs: new(uint64(retryHintMs))},
			"request canceled or timed out while the write was queued: nothing was changed")
	}
	return outcome{}, registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{},
		"request canceled or timed out before the write was committed: it may or may not take effect")
}
