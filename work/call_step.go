package work

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/probe"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file has the parts of a step that plain jobs and workflows share.

// resultEntry encodes what a step's function has returned. An error ends the attempt.
func (c *call) resultEntry(s *stepRun, value any, o stepOptions) (*journal.Entry, error) {
	if s.transactional {
		committed := value.(*jobs.StepResult)
		return &journal.Entry{Kind: journal.KindResult, Path: s.path, Value: committed.Value, Hints: committed.Hints}, nil
	}
	text, err := c.encodeResult(s, value, o.result)
	if err != nil {
		return nil, c.end(c.run.unstorableResult(s.path.String(), err))
	}
	return &journal.Entry{Kind: journal.KindResult, Path: s.path, Value: text}, nil
}

// failureEntry returns the retry or the final failure for the error of a step's function.
func (c *call) failureEntry(s *stepRun, err error, timedOut bool, o stepOptions) *journal.Entry {
	failure := failureOf(err)
	timedOut = timedOut && !failure.Permanent(c.replay.Journal)
	if timedOut {
		failure.Code, failure.Message = FailureStepTimeout, journal.Truncate(fmt.Sprintf("timed out after %v: %v", o.timeout, err))
	}
	if s.meter.Once {
		jobs.OnlyRun(&o.RetryPolicy, failure)
	}
	if s.meter.Once && timedOut {
		failure.Code = registry.FailureOutcomeUnknown
	}
	c.run.worker.addTraceback(failure, err, o.function)
	return o.AfterFailure(c.replay.Journal, s.path, failure)
}

func (c *call) logRetry(entry *journal.Entry) {
	if entry.Kind == journal.KindRetry && entry.Error != nil {
		c.run.logAfterUnlock(slog.LevelWarn, "step failed; will retry", "step", entry.Path.String(), "attempts", entry.Attempts,
			"backoff", time.Duration(entry.DelayMs)*time.Millisecond, "code", entry.Error.Code, "error", entry.Error.Message)
	}
}

func optionsOf[T any](c *call, opts []StepOption) *stepOptions {
	o := &stepOptions{RetryPolicy: jobs.RetryPolicyOf(&c.run.process), result: reflect.TypeFor[T]()}
	for _, opt := range opts {
		opt(o)
	}
	return o
}

// callFunction calls a step's function, cancels ctx, and waits for the inner calls that the function has left running.
func (c *call) callFunction(ctx context.Context, cancel func(), s *stepRun, fn func(context.Context) (any, error), timeout time.Duration) (value any, timedOut bool, err error) {
	defer cancel()
	if timeout != 0 {
		var stop context.CancelFunc
		ctx, stop = context.WithTimeout(ctx, timeout)
		defer stop()
		defer c.watchTimeout(s, timeout)()
	}
	exited := false
	defer func() {
		if exited { // by runtime.Goexit, so the caller never learns the outcome
			c.end(errGoexit)
		}
	}()
	c.runStep(ctx, s, s.path.String(), 0, func(ctx context.Context) {
		defer func() {
			if panicked := recover(); panicked != nil {
				err = panicError(panicked)
			}
		}()
		exited = true
		value, err = fn(ctx)
		probeError(err)
	})
	exited, timedOut = false, errors.Is(ctx.Err(), context.DeadlineExceeded)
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
	return value, timedOut, err
}

// runStep calls a step's function. name and index identify it for `holdfast break`.
func (c *call) runStep(ctx context.Context, s *stepRun, name string, index uint64, fn func(context.Context)) {
	s.pass, s.parent, s.depth, s.ctx = c.pass, c.step, c.step.depth+1, ctx
	s.call = c
	c.running[s] = true
	s.began = time.Now()
	defer func() {
		s.tookMs = uint64(time.Since(s.began).Milliseconds())
		s.returned = true
		if s.calls > 0 {
			c.inFlight++ // the inner calls no longer stand in for this one
		}
		delete(c.running, s)
	}()
	c.run.journal.unlocked(func() {
		c.run.reclaimSlot() // another branch may have lent it since prepareStart
		if c.observed != nil {
			ctx = c.observed.begin(ctx, c.run)
		}
		c.run.reportToChaos(probe.StepBegan, name, int(index))
		defer c.run.reportToChaos(probe.StepReturned, name, int(index))
		markStep(func() { fn(context.WithValue(ctx, scopeKey{}, scope{step: s, path: s.path})) })
	})
}

// watchTimeout warns if a step's function outlasts its timeout, until stop is called. The step cannot be
// retried meanwhile, because the two runs would overlap.
func (c *call) watchTimeout(s *stepRun, timeout time.Duration) (stop func() bool) {
	r := c.run
	// A longer timeout would overflow.
	return time.AfterFunc(min(timeout, longestDelay)+r.worker.stopTimeout, func() {
		r.journal.mu.Lock()
		defer r.journal.mu.Unlock()
		if !s.returned {
			r.warn(rules.WarningStepHung, fmt.Sprintf("step %q has not returned after its timeout: "+
				"make its function respect its context, and give the job a work.AttemptTimeout", s.path))
		}
	}).Stop
}
