package work

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// WaitFor returns the next signal of a name: see [Signal]. The first call in a handler returns the
// first signal, the second call the second one, and so on, including signals that arrived early. It
// passes over signals that an [OnSignal] has taken, and skips those that do not decode into T.
// Errors: [ErrWaiting].
//
// Deprecated: Use [OnSignal], which records the signal that it took.
func WaitFor[T any](ctx context.Context, run *Run, name string) (T, error) {
	var none T
	if err := present(ctx, "run", run); err != nil {
		return none, err
	}
	if err := rules.ValidateUTF8("name", name); err != nil {
		return none, Fail(FailureCannotWait, err) // no signal can have this name
	}
	ctx = unwatched(ctx)
	c := run.enter(ctx, deprecatedCall)
	defer c.leave()
	if err := c.loadDeprecated(ctx, name); err != nil {
		return none, err
	}
	p, value, err := awaitSignal[T](ctx, c, func(c *call) progress { return progressOf(jobs.CheckSignal(c.replay, "", name)) })
	if err == nil {
		c.replay.Consume(c.step.frame, name, p.Offer.Ordinal)
		c.passedWait(p.ReadyMs)
	}
	return value, err
}

// Sleep suspends the job for a time. When the handler is replayed after that, it returns nil. To start
// from the top later without a record, return [Snooze]. Errors: [ErrWaiting].
//
// Deprecated: Use [Timer]. Sleeps are told apart by their order, so a deploy that adds or removes one
// gives the others each other's deadlines.
func Sleep(ctx context.Context, run *Run, d time.Duration) error {
	if err := present(ctx, "run", run); err != nil {
		return err
	}
	ctx = unwatched(ctx)
	c := run.enter(ctx, deprecatedCall)
	defer c.leave()
	until, err := countedStep(ctx, c, journal.SleepStep, func(ctx context.Context) (int64, error) {
		now, err := clusterClock(ctx, run.registry)
		return now.Add(d).UnixMilli(), err
	})
	untilMs := uint64(max(0, until))
	if err == nil {
		_, err = c.awaitReady(ctx, func(*call) progress { return progressOf(jobs.CheckTimer("", untilMs, run.journal.nowMs())) })
	}
	if err == nil {
		c.passedWait(untilMs)
	}
	return err
}

// AwaitChild is [Await] for use inside a handler: it suspends the job until another job has finished.
// Submit that job with [CausedBy], and with an [ID] derived from this job's, so that a replay finds it
// again. [Spawn] does both, and also cancels the child with its parent.
//
// Errors: [ErrWaiting], [*Failure], [registry.ErrNotFound].
func AwaitChild[T any](ctx context.Context, run *Run, id string) (T, error) {
	return awaitChild[T](ctx, run, id, nil)
}

// awaitChild suspends the job until all siblings have finished, if it has to suspend it for id.
func awaitChild[T any](ctx context.Context, run *Run, id string, siblings []string) (T, error) {
	var none T
	if err := rules.ValidateID("id", id); err != nil {
		return none, Fail(FailureCannotWait, err)
	}
	if err := present(ctx, "run", run); err != nil {
		return none, err
	}
	output, err := func() (registry.ProcessAwaitOutput, error) {
		ctx = unwatched(ctx)
		c := run.enter(ctx, deprecatedCall)
		defer c.leave()
		output, err := countedStep(ctx, c, rules.AwaitStep+id, func(ctx context.Context) (registry.ProcessAwaitOutput, error) {
			return awaitOutput(ctx, run, id, siblings)
		})
		if errors.Is(err, registry.ErrLifeEnded) {
			// The child was continued before its failure was recorded. A second call in this run would
			// record the first as failed, so a replay has to read the child again.
			err = c.block(ctx, &wait{Condition: jobs.Condition{JobID: id}, ready: func() bool { return false }})
		}
		return output, err
	}()
	if err != nil {
		return none, err
	}
	return resultOf[T](id, output)
}

// awaitOutput returns the output of another job, and blocks until it has one.
func awaitOutput(ctx context.Context, run *Run, id string, siblings []string) (none registry.ProcessAwaitOutput, err error) {
	child, err := getJob(ctx, run.registry, id)
	if err == nil && child.Status.AwaitOutput == nil {
		err = handlerError(run.checkDeadlock(ctx, &child, siblings))
	}
	if err != nil {
		return none, err
	}
	if cause := child.Provenance.CausedBy; siblings == nil && cause != nil && cause.ProcessID == run.ID() {
		siblings = []string{id}
	}
	if child.Status.AwaitOutput != nil && child.LargeResult == nil {
		return *child.Status.AwaitOutput, nil
	}
	ctx = unwatched(ctx)
	c := run.enter(ctx, deprecatedCall)
	defer c.leave()
	if child.Status.AwaitOutput == nil {
		w := &wait{Condition: jobs.Condition{JobID: id}, siblings: siblings, ready: func() bool { return child.Status.AwaitOutput != nil }}
		w.poll = func() {
			var latest registry.ProcessRecord
			run.journal.unlocked(func() { latest, _ = getJob(ctx, run.registry, id) })
			child = latest
		}
		if err := c.awaitEvent(ctx, w); err != nil {
			return none, err
		}
	}
	output := *child.Status.AwaitOutput
	if at := largeResultOf(&child); at != nil {
		output.Value, err = c.download(*at)
	}
	return output, err
}

// checkDeadlock returns an error if a job, or one of the siblings that the suspension also waits for,
// cannot start before this one has finished.
func (r *Run) checkDeadlock(ctx context.Context, child *registry.ProcessRecord, siblings []string) error {
	err := jobs.CheckDeadlock(ctx, r.registry, &r.process, child)
	if mayHoldKey := r.process.Serial != nil || r.process.Parent != nil; err != nil || siblings == nil || !mayHoldKey {
		return err
	}
	for sibling, err := range r.causedJobs(ctx) {
		if err == nil && sibling.SerialWait != nil && slices.Contains(siblings, sibling.ID) {
			err = jobs.CheckDeadlock(ctx, r.registry, &r.process, &sibling)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
