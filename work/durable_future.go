package work

import (
	"cmp"
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// Future is a durable wait: a [Timer], an [OnSignal], a [Question], a child from [Spawn], or a [Join]
// of several. Like a step, it has a name that is used once in its scope. Its start is recorded when it
// is created, and its outcome when it is awaited. It is valid only in the function that created it,
// and in the steps inside that. In a workflow, it is valid in every branch and in no step, and [Go] returns one too.
type Future[T any] struct {
	future
	// result decodes an outcome that is no failure.
	result func(ctx context.Context, c *call, outcome *journal.Entry) (T, error)
	// emptyValue is the value of an empty group.
	emptyValue T
	// value takes the place of result in a workflow.
	value func() (T, error)
}

// JobID returns the ID of the child that [Spawn] has started, for example to [Cancel] or [Signal] it
// in a step. It is empty for other futures, and if Spawn has failed.
func (f *Future[T]) JobID() string {
	if f == nil || f.child == nil {
		return ""
	}
	return f.child.Child
}

// Await returns the outcome of the wait, and returns the same when it is called again. Only the wait for
// a child starts anew after an interruption, so that the handler can learn what became of the child.
//
// If there is none yet, Await blocks while steps of other goroutines are in flight, then suspends the
// job and returns [ErrWaiting]. Other errors are as for [Do]: a [*StepError] if ctx ends first, a
// question expires or a child fails, or one that ends the attempt. A deadline of ctx starts anew in
// every replay, so it cannot limit a suspension; use [Select] with a [Timer]. A job with [Once] cannot
// be suspended, and fails with [FailureCannotWait].
//
// In a workflow, Await lets the other branches run, and never returns ErrWaiting. If ctx ends first, as by
// [WithTimeout], the error matches that of ctx, and the future can be awaited again.
func (f *Future[T]) Await(ctx context.Context) (T, error) {
	var none T
	if err := present(ctx, "future", f); err != nil {
		return none, err
	}
	if f.empty {
		return f.emptyValue, nil
	}
	if f.run == nil {
		return none, cmp.Or(f.err, present(ctx, "run", f.run))
	}
	if f.run.inWorkflow() {
		w, err := f.run.enterWorkflow(ctx)
		if err != nil {
			return none, err
		}
		if _, err := w.Select(ctx, f.inWorkflow); err != nil {
			return none, err
		}
		return f.value()
	}
	ctx = unwatched(ctx)
	c := f.run.enter(ctx, namedCall)
	defer c.leave()
	if err := c.load(ctx); err != nil {
		return none, err
	}
	if f.interrupted && (f.failedUnrecorded() != nil || f.recorded(c) != nil) {
		f.waitAgain()
	}
	path, replayed := f.path, f.recorded(c) != nil
	outcome, err := f.outcome(ctx, c)
	switch {
	case err == errDryRun:
		return none, nil
	case err != nil && err == c.stop:
		return none, c.end(err) // the enclosing step may not be the one that created the future
	case err != nil:
		f.interrupted = f.child != nil && f.err != nil && f.path == path && ctx.Err() != nil
		return none, err
	}
	ready := f.readiness(c, outcome) // before the members of a group count as awaited
	value, err := f.valueOf(ctx, c, outcome)
	if err != nil && err == c.stop {
		return none, err
	}
	if !replayed || c.racing != nil {
		c.ready = ready
	}
	if !f.impliedSuccess() {
		if stop := c.receive(ctx, path, outcome, f.firstFailure(c, outcome), replayed); stop != nil {
			return none, stop
		}
	}
	f.awaited, f.interrupted = true, f.child != nil && f.path == path && outcome.Kind == journal.KindInterrupted
	return value, err
}

// Timer starts a durable timer that fires after d, on the cluster's clock. Its value is the time at
// which it was due. A timer that has started keeps its recorded duration.
//
//	if _, err := work.Timer(ctx, run, "grace period", 30*24*time.Hour).Await(ctx); err != nil {
//		return err
//	}
func Timer(ctx context.Context, run *Run, name string, d time.Duration) *Future[time.Time] {
	start := &journal.Entry{Kind: journal.KindTimer, DelayMs: workflow.Milliseconds(d)}
	if run.inWorkflow() {
		return workflowWait(ctx, run, name, start, func(c *call, _ *journal.Entry) (time.Time, error) { return c.dueTime(start.Path) })
	}
	f := new(Future[time.Time])
	f.check = func(c *call) progress {
		return progressOf(jobs.CheckTimer(f.path, c.replay.Start(f.path).DueMs(), c.run.journal.nowMs()))
	}
	f.resolve = func(ctx context.Context, c *call) (*journal.Entry, error) {
		p, err := c.awaitReady(ctx, f.check)
		return p.Outcome, err
	}
	f.result = func(_ context.Context, c *call, _ *journal.Entry) (time.Time, error) {
		return c.dueTime(f.path)
	}
	return f.create(ctx, run, name, journal.KindTimer, func(c *call) error {
		start.Path = f.path
		return c.recordStart(ctx, start)
	})
}

// OnSignal starts a wait for a signal that is sent with [Signal]. When it is awaited, it takes the
// oldest signal of that name that no other wait has taken, even one that arrived earlier.
//
// The name also identifies the wait. A [Scope] applies only to the latter, so each iteration of a
// loop can wait for its own "approve". A signal that does not decode into T is skipped, and shown
// on the job as a warning.
func OnSignal[T any](ctx context.Context, run *Run, name string) *Future[T] {
	if run.inWorkflow() {
		return workflowWait(ctx, run, name, &journal.Entry{Kind: journal.KindListen, Signal: name}, decodeDelivered[T])
	}
	f := new(Future[T])
	f.check = func(c *call) progress { return progressOf(jobs.CheckSignal(c.replay, f.path, name)) }
	f.resolve = func(ctx context.Context, c *call) (*journal.Entry, error) {
		p, _, err := awaitSignal[T](ctx, c, f.check)
		if err == nil {
			c.replay.Reserve(p.Offer)
		}
		return p.Outcome, err
	}
	f.result = func(ctx context.Context, c *call, outcome *journal.Entry) (T, error) {
		c.deliver(f.path)
		return takenValue[T](ctx, c, outcome)
	}
	return f.create(ctx, run, name, journal.KindListen, func(c *call) error {
		return c.recordStart(ctx, &journal.Entry{Kind: journal.KindListen, Path: f.path, Signal: name})
	})
}
