package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// This file makes the calls of a workflow, and gives them their types.

// inWorkflow is false for a nil run.
func (r *Run) inWorkflow() bool { return r != nil && r.workflow != nil }

// enterWorkflow begins a call. After an error, the attempt ends.
func (r *Run) enterWorkflow(ctx context.Context) (*workflow.Workflow, error) {
	if err := present(ctx, "run", r); err != nil {
		return nil, err
	}
	if r.workflow == nil {
		c := r.enter(ctx, namedCall)
		defer c.leave()
		return nil, c.end(Fail(FailureInvalidStep, fmt.Errorf("the call at %s needs a workflow: register the handler with work.HandleWorkflow", workflow.CallerLine())))
	}
	w := r.workflow.Workflow()
	return w, w.Enter(ctx)
}

// check ends the attempt and the calling branch if f returns an error.
func (h *workflowHost) check(f func(c *call) error) {
	if err := h.locked(f); err != nil {
		h.Workflow().Fail(err)
	}
}

// rejectIf fails the job if the arguments of a call are invalid.
func rejectIf(w *workflow.Workflow, name string, invalid error) {
	if invalid != nil {
		w.Fail(Fail(FailureInvalidStep, fmt.Errorf("the call %q at %s: %w", name, workflow.CallerLine(), invalid)))
	}
}

// callFuture returns the future of a call.
func callFuture[T any](run *Run, made *workflow.Call, decode func(*call, *journal.Entry) (T, error)) *Future[T] {
	return workflowFuture(run, &made.Future, func() (T, error) { return resultOfCall(run, made, decode) })
}

// resultOfCall is called once, when the call is done. decode gets its outcome, unless that is a failure.
func resultOfCall[T any](run *Run, made *workflow.Call, decode func(c *call, outcome *journal.Entry) (T, error)) (value T, err error) {
	switch {
	case made.Err != nil:
		return value, made.Err
	case made.Outcome.Failure():
		return value, stepErrorOf(made.Outcome)
	}
	run.workflow.check(func(c *call) (err error) {
		c.written, c.writtenValue = made.Outcome, made.Value // it was downloaded between turns
		value, err = decode(c, made.Outcome)
		c.written, c.writtenValue = nil, nil
		return err
	})
	made.Value = nil
	return value, nil
}

func decodeDelivered[T any](c *call, outcome *journal.Entry) (T, error) {
	return decodeReceived[T](c, outcome.Path, &journal.Entry{Name: outcome.Name, Sequence: outcome.Sequence, Value: c.writtenValue})
}

func workflowStepOptions[T any](run *Run, function any, opts []StepOption) *stepOptions {
	o := optionsOf[T](run.workflow.call, opts)
	o.function, o.Jitter = function, true
	return o
}

func workflowDo[T any](ctx context.Context, run *Run, name string, fn func(context.Context) (T, error), opts []StepOption) (none T, err error) {
	w, err := run.enterWorkflow(ctx)
	if err != nil {
		return none, err
	}
	rejectIf(w, name, cmp.Or(rules.ValidatePresent("fn", fn), rules.ValidateAllPresent("opts", opts)))
	o := workflowStepOptions[T](run, fn, opts)
	made := &workflow.Call{Kind: journal.KindResult, Path: scopeOf(ctx).path.Child(name), Permit: o.permit, Transactional: o.Database != nil}
	if o.input != nil {
		text, err := encode("input", o.input)
		rejectIf(w, name, err)
		made.Digest = workflow.Digest(text)
	}
	made.NewRun = func(execution *workflow.Execution) workflow.StepRun {
		return run.workflow.newStep(execution, func(ctx context.Context) (any, error) { return fn(ctx) }, o)
	}
	w.Make(ctx, made)
	w.AwaitStep(made)
	return resultOfCall(run, made, decodeResult[T])
}

// workflowWait starts a timer or a signal wait.
func workflowWait[T any](ctx context.Context, run *Run, name string, start *journal.Entry, decode func(*call, *journal.Entry) (T, error)) *Future[T] {
	w, err := run.enterWorkflow(ctx)
	if err != nil {
		return failedFuture[T](err)
	}
	start.Path = scopeOf(ctx).path.Child(name)
	made := &workflow.Call{Kind: start.Kind, Path: start.Path}
	made.Accept = acceptor[T](run, made, nil)
	if w.Make(ctx, made) {
		w.Record(made, journal.Write{Entry: start})
	}
	return callFuture(run, made, decode)
}

// acceptor returns the check for the signals of a wait, or for the answers to a question.
func acceptor[T any](run *Run, made *workflow.Call, answers *answerCheck) func(*journal.Entry) error {
	return func(offer *journal.Entry) error {
		err := run.workflow.call.decode(offer.Sent(), new(T))
		if err == nil && answers != nil {
			err = run.workflow.locked(func(c *call) error { return answers.check(c, made.Path, offer) })
		}
		if err != nil {
			err = fmt.Errorf("cannot decode the value for %v into %v: %w", made, reflect.TypeFor[T](), err)
			run.worker.logger.Warn("skipping a signal or answer that does not decode", "job", run.ID(), "error", err)
		}
		return err
	}
}

func workflowQuestion[T any](ctx context.Context, run *Run, name string, within time.Duration, prompt Prompt) *Future[T] {
	w, err := run.enterWorkflow(ctx)
	if err != nil {
		return failedFuture[T](err)
	}
	h := run.workflow
	answers := &answerCheck{typ: reflect.TypeFor[T](), schema: prompt.Schema}
	stored, err := prompt.encode()
	if stored.Schema == nil {
		stored.Schema = valuecheck.SchemaOf(answers.typ)
	}
	rejectIf(w, name, cmp.Or(err, rules.ValidatePresent("send", prompt.Send), stored.Check(), answers.checkType()))
	made := &workflow.Call{Kind: journal.KindQuestion, Path: scopeOf(ctx).path.Child(name), Prompt: stored}
	made.Accept = acceptor[T](run, made, answers)
	made.NewRun = func(execution *workflow.Execution) workflow.StepRun {
		latest := h.Journal.LastRound(made.Path)
		var previous round
		if sent := h.Journal.Outcome(made.Path.Child(rules.SendStep(latest.N - 1))); sent != nil {
			previous.untilMs = int64(sent.Number())
		}
		send := func(ctx context.Context) (any, error) {
			return round{n: latest.N, number: latest.Number()}.send(ctx, run, previous, timeOf(h.NowMs()), within, prompt.Send)
		}
		return h.newStep(execution, send, workflowStepOptions[int64](run, prompt.Send, nil))
	}
	if w.Make(ctx, made) {
		w.Record(made, journal.Write{Entry: jobs.NewRound(made.Path, 1, stored)})
	} else if made.Err == nil {
		h.check(func(c *call) error { return c.checkPayload(made.Path, stored.Payload) })
	}
	return callFuture(run, made, decodeDelivered[T])
}

func workflowSpawn[T any](ctx context.Context, run *Run, name, kind string, input any, opts []Option) *Future[T] {
	w, err := run.enterWorkflow(ctx)
	if err != nil {
		return failedFuture[T](err)
	}
	h := run.workflow
	child, err := run.newChild(kind, input, opts)
	rejectIf(w, name, err)
	made := &workflow.Call{Kind: journal.KindSpawn, Path: scopeOf(ctx).path.Child(name), Digest: workflow.Digest(child.Input.Metadata)}
	f := callFuture(run, made, decodeDelivered[T])
	if w.Make(ctx, made) {
		altered := run.alterationOfChild(kind, input)
		rejectIf(w, name, h.locked(func(c *call) error { return c.tolerate(fmt.Sprintf("the input of %v", made), altered) }))
		if !w.Replaying() {
			_, h.pass.submitEnds[child.ID] = beginSubmit(ctx, &child)
		}
		f.child = journal.Spawn(made.Path, &child, "", made.CleansUp)
		w.Record(made, journal.Write{Entry: f.child, Child: &child})
	} else if made.Err == nil {
		f.child = h.Journal.Start(made.Path)
		h.check(func(c *call) error { return c.checkChildKind(made.Path, kind) })
	}
	return f
}

func workflowMap[T, R any](ctx context.Context, run *Run, name string, items []T, limit int, fn func(context.Context, T) (R, error)) ([]R, error) {
	w, err := run.enterWorkflow(ctx)
	if err != nil {
		return nil, err
	}
	items = slices.Clone(items)
	results := make([]R, len(items))
	outer := Scope(ctx, name)
	errs := w.Map(ctx, len(items), limit, func(i int) (err error) {
		w.SetItem(items[i])
		results[i], err = fn(Scope(outer, strconv.Itoa(i)), items[i])
		return err
	})
	all := errors.Join(errs...)
	if all == nil {
		return results, nil
	}
	// An item that cancels the others has the error that matters.
	own := slices.DeleteFunc(slices.Clone(errs), workflow.IsAbort)
	return results, &mapError{cmp.Or(firstError(append(own, nil)), firstError(errs)), run.workflow.FailureOf(all).Causes}
}

func workflowContinueAsNew(ctx context.Context, run *Run, input registry.JSON, altered *valuecheck.Alteration) error {
	w, err := run.enterWorkflow(ctx)
	if err != nil {
		return err
	}
	if err := run.workflow.locked(func(c *call) error { return c.tolerate("the next input", altered) }); err != nil {
		w.Fail(Fail(FailureOutput, fmt.Errorf("cannot continue as new: %w", err)))
	}
	return w.ContinueAsNew(ctx, input)
}

func (h *workflowHost) journalIsLong(context.Context) (bool, error) {
	h.run.journal.mu.Lock()
	defer h.run.journal.mu.Unlock()
	return h.Journal.Long(), nil
}
