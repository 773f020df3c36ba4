package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// do registers a step with the workflow, and blocks the calling branch until the step's outcome is stored.
// Unless the journal has that already, the loop calls NewRun for each run of the function.
func (h *workflowHost) do(ctx context.Context, step stepCall) (any, error) {
	w, err := h.enterWorkflow(ctx)
	if err != nil {
		return nil, err
	}
	rejectIf(w, step.name, step.invalid)
	o := h.current().optionsOf(step)
	made := &workflow.Call{Kind: journal.KindResult, Path: scopeOf(ctx).path.Child(step.name), Permit: o.permit, Transactional: o.Database != nil}
	if o.input != nil {
		text, err := encode("input", o.input)
		rejectIf(w, step.name, err)
		made.Digest = workflow.Digest(text)
	}
	fn := step.run
	made.NewRun = func(execution *workflow.Execution) workflow.StepRun {
		return h.current().newStep(execution, fn, o)
	}
	w.Make(ctx, made)
	if h.current().loop.Journal.Outcome(made.Path) == nil { // a replayed step needs no traceback
		o.callers = callersOf(step.function, w)
	}
	w.AwaitStep(made)
	return h.resultOfCall(made, func(c *baseCall, outcome *journal.Entry) (any, error) {
		return c.decodeResult(o.result, outcome)
	})
}

func (h *workflowHost) optionsOf(step stepCall) *stepOptions {
	o := step.options(&h.attempt.Process)
	o.Jitter = o.Jitter || h.plain == nil
	return o
}

var errStepReturned = fmt.Errorf("the step's function has returned: %w", context.Canceled)

// workflowStep implements [workflow.StepRun].
type workflowStep struct {
	host      *workflowHost
	execution *workflow.Execution
	fn        func(context.Context) (any, error)
	options   *stepOptions
	// The journal's lock guards the rest.
	meter leasing.Meter
	pause *journal.KeyPause
}

func (h *workflowHost) newStep(execution *workflow.Execution, fn func(context.Context) (any, error), o *stepOptions) workflow.StepRun {
	return &workflowStep{host: h, execution: execution, fn: fn, options: o, meter: leasing.Meter{PermitRequest: o.permit}}
}

func (s *workflowStep) Run(ctx context.Context, cancel context.CancelCauseFunc) (entry *journal.Entry) {
	growStack()
	defer cancel(errStepReturned)
	var err error = errGoexit // stays only if the function does not return
	defer func() {
		if panicked := recover(); panicked != nil { // in a hook or a MarshalJSON
			err = panicError(panicked)
		}
		if _, cutOff := err.(*StepError); err != nil && !cutOff {
			s.host.loop.Halt(err)
		}
	}()
	err = s.host.locked(func(*baseCall) (err error) {
		c := s.host.newCall()
		defer c.over.Store(true)
		entry, err = c.observeStep(ctx, s.execution.Path.String(), func() (*journal.Entry, error) { return s.runOnce(ctx, cancel, c) })
		return err
	})
	return entry
}

// runOnce returns a *StepError if ctx has cut the run off. Any other error ends the attempt.
func (s *workflowStep) runOnce(ctx context.Context, cancel context.CancelCauseFunc, c *baseCall) (entry *journal.Entry, err error) {
	path, fn, o := s.execution.Path, s.fn, *s.options
	step := &stepFunction{path: path, source: string(path), meter: &s.meter, keySuffix: s.host.replay.KeySuffix(&c.attempt.Process, path)}
	fnCtx := ctx
	if o.Database != nil || c.observed != nil { // the read of the step's row and the hooks need ctx afterwards
		fnCtx, cancel = context.WithCancelCause(ctx)
	}
	if o.Database != nil {
		o.Database = supervisedDatabase{o.Database, s.execution}
		step.transactional, fn = true, c.inTransaction(step, fn, o)
	}
	defer cancel(errStepReturned) // after runtime.Goexit, this has to precede the hooks
	value, timedOut, returned := c.callFunction(fnCtx, step, fn, o.timeout, func(error) { cancel(errStepReturned) })
	switch {
	case step.stopped:
		return nil, s.host.stop
	case returned == nil:
		entry, err = c.resultEntry(step, value, o)
	case ctx.Err() != nil && context.Cause(ctx) != errStepReturned:
		return nil, cmp.Or[error](c.attempt.abortReason(), &StepError{Step: path.String(), Code: FailureInterrupted, Message: context.Cause(ctx).Error()})
	default:
		entry = c.failureEntry(step, returned, timedOut, o)
		s.notePause(returned)
		if errors.Is(returned, jobs.ErrCommitFailed) { // only the response may have been lost
			entry, err = c.preferCommitted(ctx, entry, o)
		}
	}
	if err != nil {
		return nil, err
	}
	c.logRetry(entry)
	entry.TookMs = step.tookMs
	entry.AddDetails(o.details)
	return entry, nil
}

// notePause charges nothing for a request that the provider has not processed.
func (s *workflowStep) notePause(err error) {
	s.pause = pauseOf(err)
	if s.pause != nil && len(s.meter.Reported) == 0 {
		for _, amount := range s.options.permit.Estimate {
			s.meter.Reported = append(s.meter.Reported, registry.Amount{Unit: amount.Unit})
		}
	}
}

func (s *workflowStep) Settle() journal.Settlement {
	s.host.attempt.Journal.Lock()
	defer s.host.attempt.Journal.Unlock()
	s.meter.Settled = true
	settlement := s.meter.Settlement()
	settlement.Pause = s.pause
	return settlement
}

func (s *workflowStep) FindCommitted() (entry *journal.Entry, err error) {
	err = s.host.locked(func(c *baseCall) error {
		result, err := c.findResult(s.host.ctx, s.options.Database, s.execution.Path)
		if result != nil {
			entry = &journal.Entry{Kind: journal.KindResult, Path: s.execution.Path, Value: result.Value, Hints: result.Hints}
			entry.AddDetails(s.options.details)
			s.meter.Estimate = nil // the run that has committed was charged
		}
		return err
	})
	return entry, err
}

// supervisedDatabase asks the loop before each commit.
type supervisedDatabase struct {
	jobs.StepDatabase
	execution *workflow.Execution
}

func (d supervisedDatabase) Run(ctx context.Context, run jobs.SQLRun) (*jobs.StepResult, error) {
	body := run.Body
	run.Body = func(ctx context.Context) (*jobs.StepResult, error) {
		result, err := body(ctx)
		if err != nil {
			return nil, err
		}
		return result, d.execution.AwaitCommit(ctx)
	}
	run.RolledBack = d.execution.RolledBack
	return d.StepDatabase.Run(ctx, run)
}
