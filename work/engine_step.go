package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

func (r *plainRun) do(ctx context.Context, step stepCall) (value any, err error) {
	ctx = unwatched(ctx)
	c := r.enter(ctx, namedCall)
	defer c.leave()
	if step.invalid != nil {
		return nil, c.end(Fail(FailureInvalidStep, fmt.Errorf("step %q: %w", step.name, step.invalid)))
	}
	if err = c.load(ctx); err == nil {
		value, err = c.namedStep(ctx, c.step.path, c.scope.Child(step.name), step)
	}
	c.noteDropped(ctx, step.name, err)
	return value, err
}

// claim uses a name, and returns its recorded outcome or nil.
func (c *call) claim(ctx context.Context, owner, path journal.Path, kind journal.Kind) (*journal.Entry, error) {
	outcome, err := c.replay.Claim(c.step.frame, owner, path, kind)
	if _, misuse := err.(journal.NameError); misuse {
		return nil, c.end(Fail(FailureInvalidStep, err))
	} else if err != nil {
		return nil, c.end(Code(FailureStepChanged, err))
	}
	if c.step.parent == nil && owner == "" {
		c.passedName(path.Parent(), func() bool { return outcome != nil || c.replay.Started(path) })
	}
	if owner != c.step.path { // the step that sends a question is no call of the function
		return outcome, nil
	}
	if outcome != nil && outcome.Kind == journal.KindCounted && !c.orderOf(c.step).Knows(path) {
		delete(c.expected, string(path))
		return outcome, nil // a deprecated Step has made the call, and left it out of the trace
	}
	if err = c.announce(ctx, path); err == errWithheld {
		err = c.interruptionError(ctx, &journal.Entry{Path: path})
	}
	return outcome, err
}

// namedStep replays or runs the step at path. owner is the step or question around it.
func (c *call) namedStep(ctx context.Context, owner, path journal.Path, step stepCall) (value any, err error) {
	outcome, err := c.claim(ctx, owner, path, journal.KindResult)
	replayed := outcome != nil
	if _, withheld := err.(*StepError); withheld {
		err = c.holdIfCommitted(ctx, path, *step.options(&c.run.Process), err)
	}
	if outcome == nil && err == nil {
		outcome, err = c.runToOutcome(ctx, path, step.run, *step.options(&c.run.Process))
	}
	switch {
	case err == errDryRun:
		return value, nil
	case err != nil:
		return value, err
	}
	// A download must not change the order, so the value comes first.
	var failure *journal.Entry
	if outcome.Failure() {
		failure = outcome
	} else if value, err = c.decodeResult(step.result, outcome); err != nil {
		return value, err
	}
	if owner == c.step.path {
		err = c.receive(ctx, path, outcome, failure, replayed)
	} else if failure != nil {
		c.delayFailure(ctx, failure)
	}
	if err == nil && failure != nil {
		err = stepErrorOf(failure)
	}
	if err != nil {
		return nil, err
	}
	return value, nil
}

// runToOutcome runs a step's function until it has a result or a final failure, and records that.
func (c *call) runToOutcome(ctx context.Context, path journal.Path, fn func(context.Context) (any, error), o stepOptions) (*journal.Entry, error) {
	if err := c.mayProceed(string(path)); err != nil {
		return nil, err
	}
	if err := c.skipInDryRun(ctx, path.String(), path); err != nil {
		return nil, err
	}
	c.warnOfMissingVersion(path)
	if err := c.followCancellation(ctx, path); err != nil {
		return nil, err
	}
	if o.Database != nil {
		c.storeCallFirst()
	}
	for first := true; ; first = false {
		err := c.awaitBackoff(ctx, path)
		if err == nil {
			err = c.prepareRun(ctx, path, first)
		}
		if err == nil {
			err = c.checkEventLimit(path.String())
		}
		m := &leasing.Meter{PermitRequest: o.permit}
		m.Path = string(path)
		var entry *journal.Entry
		if err == nil && o.needsPermit() {
			entry, err = c.acquire(c.permitContext(ctx, path, first), m)
		}
		if err == errInterrupted {
			c.warnIfCanceled(path)
			entry = &journal.Entry{Kind: journal.KindInterrupted, Path: path}
			if retry := c.replay.LastRetry(path); retry != nil {
				entry.After = retry.After
			}
		} else if err != nil {
			return nil, err
		}
		if entry != nil {
			entry, err = c.recordWithoutRun(ctx, entry, o)
		} else {
			entry, err = c.runAndRecord(ctx, m, fn, o)
		}
		if err != nil {
			return nil, err
		}
		if entry.Kind != journal.KindRetry {
			c.passedOutcome(path)
			return entry, nil
		}
		c.logRetry(entry)
	}
}

// recordWithoutRun records the denied permit or the interruption that keeps a step's function from running.
func (c *call) recordWithoutRun(ctx context.Context, entry *journal.Entry, o stepOptions) (*journal.Entry, error) {
	entry, err := c.preferCommitted(ctx, entry, o)
	if err != nil {
		return nil, err
	}
	if entry.Kind == journal.KindInterrupted {
		return nil, c.interrupt(ctx, entry, c.replay.LastRetry(entry.Path) != nil)
	}
	return entry, c.record(ctx, entry)
}

// runAndRecord runs a step's function once, and stores its entry or else settles the run.
func (c *call) runAndRecord(ctx context.Context, m *leasing.Meter, fn func(context.Context) (any, error), o stepOptions) (*journal.Entry, error) {
	c.pin()
	defer c.unpin()
	defer c.run.releaseUsed(ctx, m)
	entry, err := c.observeStep(ctx, journal.Path(m.Path).String(), func() (*journal.Entry, error) {
		return c.runOnce(ctx, m, fn, o)
	})
	if err != nil {
		return nil, err
	}
	err = c.record(ctx, entry)
	m.Settled = m.Settled || !errors.Is(err, errFinal) // after any other error the entry may have been stored
	return entry, err
}

// resumes reports whether a run enters an unfinished outer step, whose function may have to clean up after
// its inner calls. first means that this call has not run it yet.
func (c *call) resumes(path journal.Path, first bool) bool {
	return first && (c.replay.HasInnerCalls(path) || c.run.trace.HasCalls(path))
}

// permitContext returns the context that can interrupt the wait for a permit.
func (c *call) permitContext(ctx context.Context, path journal.Path, first bool) context.Context {
	if c.resumes(path, first) {
		return context.WithoutCancel(ctx)
	}
	return ctx
}

// prepareRun is prepare for a run of a step's function.
func (c *call) prepareRun(ctx context.Context, path journal.Path, first bool) error {
	if c.prelude != nil && !c.resumes(path, first) {
		c.awaitPrelude()
	}
	err := c.prepare(ctx, path.String())
	if err == nil && c.run.trace.Stored() < c.mustStore {
		if err := c.run.storeTrace(ctx, c.mustStore); err != nil {
			return c.writeError(&journal.Entry{Path: path}, err)
		}
		err = c.prepare(ctx, path.String())
	}
	if err == errInterrupted && c.resumes(path, first) {
		c.canceled = c.canceled || c.run.StopRequested()
		return nil
	}
	return err
}

// warnOfMissingVersion is called for a step that has to run.
func (c *call) warnOfMissingVersion(path journal.Path) {
	if c.run.worker.versions[c.run.Kind()] == 0 && !c.warnedOfVersion {
		c.warnedOfVersion = true
		c.run.WarnOnce("handler has steps and declares no version, so a replay that takes another path is not stopped: use work.HandlerVersion", "step", path.String())
	}
}

// runOnce runs a step's function once, and returns the entry to record. Spec 9.3 has the table.
func (c *call) runOnce(ctx context.Context, m *leasing.Meter, fn func(context.Context) (any, error), o stepOptions) (*journal.Entry, error) {
	path := journal.Path(m.Path)
	s := c.newStepRun(c.replay.Enter(c.step.frame, path), stepFunction{path: path, source: m.Path, meter: m})
	s.keySuffix = c.replay.KeySuffix(&c.run.Process, path)
	after := m.After
	if m.Run == 0 {
		after = c.replay.LastFailure()
	}
	if o.Database != nil {
		s.transactional, fn = true, c.inTransaction(&s.stepFunction, fn, o)
	}
	fnCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	value, timedOut, err := c.callFunction(fnCtx, &s.stepFunction, fn, o.timeout, func(err error) { c.awaitInnerCalls(s, cancel, err) })

	var entry *journal.Entry
	final := false
	if err != nil {
		returned := err
		c.run.Journal.AfterUnlock(func() { c.run.logIgnored(returned) })
		final = failureOf(err).Permanent(c.replay.Journal)
	}
	if s.order != nil || c.run.trace.HasCalls(path) {
		// An error stops the pass. A function whose context is done may skip its calls.
		s.stopped = s.stopped || ctx.Err() == nil && c.checkComplete(s, err == nil || final) != nil
	}
	switch diverging := c.replay.GaveUp(s.frame); {
	case s.stopped || err != nil && c.stopError() != nil:
		return nil, c.stopError()
	case err != nil && !final && ctx.Err() != nil:
		entry = &journal.Entry{Kind: journal.KindInterrupted, Path: path}
	case diverging != "":
		return nil, c.end(divergence{diverging})
	case err == nil:
		if entry, err = c.resultEntry(&s.stepFunction, value, o); err != nil {
			return nil, err
		}
	default:
		entry = c.failureEntry(&s.stepFunction, err, timedOut, o)
	}
	entry.After, entry.TookMs = after, s.tookMs
	pause := pauseOf(err)
	if entry.Failure() || s.transactional && errors.Is(err, jobs.ErrCommitFailed) {
		if entry, err = c.preferCommitted(ctx, entry, o); err != nil {
			return nil, err
		}
	}
	entry.AddDetails(o.details)
	return c.concludeRun(ctx, s, entry, pause)
}

// concludeRun ends the run of a step's function, and completes its entry.
func (c *call) concludeRun(ctx context.Context, s *stepRun, entry *journal.Entry, pause *journal.KeyPause) (*journal.Entry, error) {
	if entry.Kind == journal.KindInterrupted {
		entry.Used = c.replay.Leave(s.frame)
		return nil, c.interrupt(ctx, entry, true)
	}
	if !s.meter.Settled {
		entry.Settlement = s.meter.Settlement()
	}
	entry.Pause = pause
	if entry.Kind == journal.KindRetry {
		c.replay.Rewind(s.frame)
		c.noteRetry(s)
		c.failedStep = "" // the function did not carry on
		return entry, nil
	}
	entry.Used, entry.Deliveries = c.replay.Leave(s.frame), s.signals.report(c.replay.Journal)
	if entry.Failure() {
		return entry, c.recordInterruptions(ctx, s, failingPermanently)
	}
	return entry, c.recordInterruptions(ctx, s, proceeding)
}

// awaitInnerCalls cancels the calls that a function has left running, and waits for them.
func (c *call) awaitInnerCalls(s *stepRun, cancel func(), err error) {
	var dropped []string
	s.succeeded = err == nil
	if s.calls > 0 && s.succeeded {
		dropped = c.droppedSteps(s)
	}
	cancel()
	if s.calls > 0 {
		c.removeInFlight()
		c.waitUntil(func() bool { return s.calls == 0 })
		c.inFlight++
	}
	c.run.warnOfDropped(dropped)
}

// noteRetry tells replays that the next run of a function need not make the calls of this one.
func (c *call) noteRetry(s *stepRun) {
	if trace := c.run.trace; s.path != "" && trace.HasCalls(s.path) {
		trace.Record(journal.Event{Type: journal.Retried, Step: s.path})
	}
}

// maxBackoffsMs is how long the backoffs of one attempt wait in the worker, in total.
const maxBackoffsMs = 5000

// awaitBackoff waits until a step may run again.
func (c *call) awaitBackoff(ctx context.Context, path journal.Path) error {
	retry := c.replay.LastRetry(path)
	if retry == nil {
		return nil
	}
	// The attempt after a yield would look like an operator's release, which ends the backoff.
	c.pin()
	defer c.unpin()
	j := &c.run.Journal
	if c.run.backoffs == nil {
		c.run.backoffs = &jobs.Backoffs{Job: &c.run.Process, ClaimedAtMs: c.run.Granted.ClaimedAtMs, Inherited: j.Inherited, LimitMs: maxBackoffsMs}
	}
	plan := c.run.backoffs.Plan(retry, c.run.stopRequests(), j.NowMs())
	w := &wait{Condition: jobs.Condition{UntilMs: retry.DueMs()}, backoff: true, inPlace: plan.InWorker}
	w.ready = func() bool {
		return !plan.NeedsClaim && j.NowMs() >= retry.DueMs() || plan.Waivable && c.backoffsWaived
	}
	return c.block(ctx, w)
}

// storeCallFirst makes a SQL step store the trace before it runs, if the journal would not show it
// otherwise. After a crash, only the step itself can find its row, so a replay has to enter the steps
// around it, even if their context is done.
func (c *call) storeCallFirst() {
	if c.step.parent != nil && !c.replay.HasInnerCalls(c.step.path) {
		c.mustStore = c.run.trace.Len()
	}
}

// holdIfCommitted is called with the interruption of a call that a replay was holding. A SQL step that has
// committed belongs to the job's path after all, so it waits for its turn instead.
func (c *call) holdIfCommitted(ctx context.Context, path journal.Path, o stepOptions, interruption error) error {
	if o.Database == nil || c.run.worker.checking != nil {
		return interruption
	}
	result, err := c.findResult(ctx, o.Database, path)
	if result == nil {
		return cmp.Or(err, interruption)
	}
	return c.announce(context.WithoutCancel(ctx), path)
}

func (c *call) preferCommitted(ctx context.Context, entry *journal.Entry, o stepOptions) (*journal.Entry, error) {
	preferred, err := c.baseCall.preferCommitted(ctx, entry, o)
	if preferred != entry {
		c.cleanup = c.cleanup && c.wasLive // a call that could not start anything is no cleanup
	}
	return preferred, err
}
