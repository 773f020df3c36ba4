package work

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The files deprecated_*.go are frozen: stored jobs depend on exactly what they do, so a new feature goes
// into the named calls only. Spec 9.7.

// Step runs fn and records its result, so that a replay of the handler gets the result without
// running fn again. An error of fn is returned and not recorded: the step runs again in the next
// replay, even if the handler has carried on. Step also runs fn if ctx has ended.
//
// A name may be used again, as in a loop: its results are recorded in their order. If a call failed
// and a later call of that name succeeded, a replay gets a stand-in for the error, which errors.Is
// and errors.As match by the recorded types and texts. Steps that run at the same time need
// different names, or a replay fails the job with [FailureInvalidStep].
//
// A result must have a JSON form of a size that [Do] accepts, and the job fewer than
// [registry.MaxEventsPerProcess] events. If it cannot be recorded and the handler then fails, the job
// fails with [FailureOutput], because another attempt would run fn again.
//
// Deprecated: Use [Do], which also records failures, and whose results do not depend on the order
// of calls.
func Step[T any](ctx context.Context, run *Run, name string, fn func(ctx context.Context) (T, error)) (T, error) {
	var none T
	if err := cmp.Or(present(ctx, "run", run), rules.ValidatePresent("fn", fn)); err != nil {
		return none, err
	}
	ctx = unwatched(ctx)
	c, err := enterDeprecated(ctx, run, deprecatedCall)
	if err != nil {
		return none, err
	}
	defer c.leave()
	return countedStep(ctx, c, name, fn)
}

// enterDeprecated begins a call that workflows do not have. Without an error, the caller must defer leave.
func enterDeprecated(ctx context.Context, run *Run, named bool) (*call, error) {
	if err := run.attempt.engine.requirePlainJob(ctx); err != nil {
		return nil, err
	}
	return run.attempt.engine.(*plainRun).enter(ctx, named), nil
}

// loadDeprecated starts a deprecated call. These return no recorded outcomes once the pass has stopped.
func (c *call) loadDeprecated(ctx context.Context, name string) error {
	if c.stop == nil {
		if err := c.load(ctx); err != nil {
			return err
		}
	}
	if c.pass.hasNamedCalls && c.replay != nil { // a name that is used again needs a count to identify the call
		name = fmt.Sprint(name, "#", c.replay.Consumed(name))
	}
	return c.mayProceed(name)
}

// countedStep replays or runs the next step of a name.
func countedStep[T any](ctx context.Context, c *call, name string, fn func(context.Context) (T, error)) (value T, err error) {
	if err := c.loadDeprecated(ctx, name); err != nil {
		return value, err
	}
	next, err := c.replay.CallCounted(c.step.frame, c.scope, name)
	if c.step.parent == nil {
		c.passedName(c.scope, func() bool { return next.Result != nil || next.StandIn != nil })
	}
	if err != nil {
		return value, c.end(Fail(FailureInvalidStep, err))
	}
	// If Do has made this call before a rollback, the calls after it wait for its events in the trace.
	path := journal.Path("").Child(name)
	traced := c.step.parent == nil && next.Index == 0 && c.run.trace.HasCalls("") && c.orderOf(c.step).Knows(path)
	if traced {
		if err := c.announce(ctx, path); err != nil {
			return value, err
		}
	}
	switch {
	case next.StandIn != nil:
		return value, &standIn{name, next.StandIn.Chain}
	case next.Result != nil:
		if value, err = typed[T](c.decodeResult(reflect.TypeFor[T](), next.Result)); err != nil {
			return value, err
		}
		if traced {
			return value, c.receive(ctx, path, next.Result, nil, true)
		}
		return value, c.stopAfterLastCall()
	}
	if err := c.prepareCounted(ctx, name, next); err == errDryRun {
		return value, nil
	} else if err != nil {
		return value, err
	}
	err = c.observeCounted(ctx, name, next, func(ctx context.Context) (_ any, err error) {
		value, err = fn(ctx)
		return value, err
	})
	return value, err
}

func (c *call) prepareCounted(ctx context.Context, name string, next journal.Counted) error {
	// A step is not run if its result could not be recorded.
	_, invalid := rules.ValidateAppendRequest(registry.ProcessEventAppendRequest{
		EventType: EventStep, Payload: registry.JSON(`null`), Replay: &registry.Replay{Key: journal.CountedKey(name, next.Index+1)},
	})
	if err := cmp.Or(rules.ValidateUTF8("name", name), invalid); err != nil {
		return c.run.unstorableResult(name, err)
	}
	err := c.checkEventLimit(name)
	if err == nil {
		err = c.skipInDryRun(ctx, name, "")
	}
	if err == nil {
		err = c.prepare(ctx, name)
	}
	return err
}

func (c *call) observeCounted(ctx context.Context, name string, next journal.Counted, fn func(context.Context) (any, error)) error {
	c.pin()
	defer c.unpin()
	if journal.Internal(name) {
		return c.runCounted(ctx, name, next, fn)
	}
	_, err := c.observeStep(ctx, name, func() (*journal.Entry, error) {
		return nil, c.runCounted(ctx, name, next, fn)
	})
	return err
}

func (c *call) runCounted(ctx context.Context, name string, next journal.Counted, fn func(context.Context) (any, error)) error {
	s := c.newStepRun(c.replay.EnterCounted(c.step.frame, name, next), stepFunction{path: next.Scope, counted: true, source: journal.CountedSource(name, next.Index+1)})
	after := c.replay.LastFailure()
	var text registry.JSON
	var chain []journal.Link
	finished := false
	defer func() {
		if !finished { // also after a panic, from which the handler may recover
			c.replay.FailCounted(s.frame, chain)
			c.noteRetry(s)
		}
	}()
	var err error
	c.runStep(ctx, &s.stepFunction, name, next.Index, func(ctx context.Context) {
		var value any
		if value, err = fn(ctx); err != nil {
			chain = chainOf(err)
		} else if text, err = encodeWhole("result", value); err != nil {
			err = c.run.unstorableResult(name, err)
		}
	})
	switch diverging := c.replay.GaveUp(s.frame); {
	case err != nil:
		if !journal.Internal(name) {
			c.failedStep = name
		}
		return err
	case diverging != "":
		return c.end(divergence{diverging})
	case s.stopped && (c.pass.hasNamedCalls || c.stop != ErrWaiting):
		return c.stopError()
	}
	if err := c.recordInterruptions(ctx, s, proceeding); err != nil {
		return err
	}
	entry, abort := c.replay.FinishCounted(s.frame, text)
	finished, entry.After, entry.TookMs = true, after, s.tookMs
	entry.Deliveries = s.signals.report(c.replay.Journal)
	if err = c.record(ctx, entry); err != nil {
		abort()
	}
	return err
}

// divergence stops a pass in which a stand-in error led the handler off its recorded course.
type divergence struct{ step string }

func (d divergence) Error() string {
	return fmt.Sprintf("the handler restarts, because it did not repeat step %q as recorded", d.step)
}

// alignmentTime is how long another goroutine may take to replay its results after a stand-in.
const alignmentTime = 250 * time.Millisecond

// awaitAlignment restarts the handler if a stand-in error has led it to this call.
func (c *call) awaitAlignment(step string) error {
	const interval = 5 * time.Millisecond
	for waited := time.Duration(0); ; waited += interval {
		diverging := c.replay.Diverges(step)
		if diverging == "" {
			return nil
		}
		if waited >= alignmentTime {
			return c.end(divergence{diverging})
		}
		c.run.Journal.Unlocked(func() { time.Sleep(interval) })
	}
}

// warnOfFailedStep is called when the handler carries on, which it may do after a failed Step.
func (p *pass) warnOfFailedStep() {
	if p.failedStep != "" {
		p.run.WarnOnce("handler carried on after work.Step failed; the failure is not recorded, so the step may run again in a replay: use work.Do", "step", p.failedStep)
		p.failedStep = ""
	}
}
