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

// enterWorkflow begins a call. After an error, the attempt ends.
func (h *workflowHost) enterWorkflow(ctx context.Context) (*workflow.Workflow, error) {
	w := h.current().loop.Workflow()
	return w, w.Enter(ctx)
}

func (h *workflowHost) cancelReason() *string {
	if h.loop == nil { // the hooks of an attempt come first
		return h.attempt.stopRequests().Cancel
	}
	return h.current().loop.Workflow().CancelReason()
}

// check ends the attempt and the calling branch if f returns an error.
func (h *workflowHost) check(f func(c *baseCall) error) {
	h = h.current()
	if err := h.locked(f); err != nil {
		h.loop.Workflow().Fail(err)
	}
}

// rejectIf fails the job if the arguments of a call are invalid.
func rejectIf(w *workflow.Workflow, name string, invalid error) {
	if invalid != nil {
		w.Fail(Fail(FailureInvalidStep, fmt.Errorf("the call %q at %s: %w", name, workflow.CallerLine(), invalid)))
	}
}

// decoder returns the value of an outcome that is no failure.
type decoder func(c *baseCall, outcome *journal.Entry) (any, error)

// callFuture returns the future of a call.
func (h *workflowHost) callFuture(made *workflow.Call, decode decoder) future {
	return newWorkflowFuture(h, &made.Future, func() (any, error) { return h.resultOfCall(made, decode) })
}

// resultOfCall is called once, when the call is done.
func (h *workflowHost) resultOfCall(made *workflow.Call, decode decoder) (value any, err error) {
	switch {
	case made.Err != nil:
		return value, made.Err
	case made.Outcome.Failure():
		return value, stepErrorOf(made.Outcome)
	}
	h.check(func(c *baseCall) (err error) {
		c.written, c.writtenValue = made.Outcome, made.Value // it was downloaded between turns
		value, err = decode(c, made.Outcome)
		c.written, c.writtenValue = nil, nil
		return err
	})
	made.Value = nil
	return value, nil
}

// delivered returns the decoder for a signal, an answer or the result of a child.
func delivered(t reflect.Type) decoder {
	return func(c *baseCall, outcome *journal.Entry) (any, error) {
		return c.decodeReceived(t, outcome.Path, &journal.Entry{Name: outcome.Name, Sequence: outcome.Sequence, Value: c.writtenValue})
	}
}

func (h *workflowHost) timer(ctx context.Context, name string, start *journal.Entry) future {
	dueTime := func(c *baseCall, _ *journal.Entry) (any, error) { return c.dueTime(start.Path) }
	return h.startWait(ctx, name, start, reflect.TypeFor[time.Time](), dueTime)
}

func (h *workflowHost) onSignal(ctx context.Context, name string, t reflect.Type) future {
	return h.startWait(ctx, name, &journal.Entry{Kind: journal.KindListen, Signal: name}, t, delivered(t))
}

// startWait starts a timer or a signal wait.
func (h *workflowHost) startWait(ctx context.Context, name string, start *journal.Entry, t reflect.Type, decode decoder) future {
	w, err := h.enterWorkflow(ctx)
	if err != nil {
		return future{err: err}
	}
	start.Path = scopeOf(ctx).path.Child(name)
	made := &workflow.Call{Kind: start.Kind, Path: start.Path}
	made.Accept = h.acceptor(t, made, nil)
	if w.Make(ctx, made) {
		w.Record(made, journal.Write{Entry: start})
	}
	return h.callFuture(made, decode)
}

// acceptor returns the check for the signals of a wait, or for the answers to a question.
func (h *workflowHost) acceptor(t reflect.Type, made *workflow.Call, answers *answerCheck) func(*journal.Entry) error {
	return func(offer *journal.Entry) error {
		h := h.current()
		_, err := h.call.decode(t, offer.Sent())
		if err == nil && answers != nil {
			err = h.locked(func(c *baseCall) error { return answers.check(c, made.Path, offer) })
		}
		if err != nil {
			err = fmt.Errorf("cannot decode the value for %v into %v: %w", made, t, err)
			h.attempt.worker.logger.Warn("skipping a signal or answer that does not decode", "job", h.attempt.ID(), "error", err)
		}
		return err
	}
}

func (h *workflowHost) question(ctx context.Context, name string, within time.Duration, prompt Prompt, answers answerCheck) future {
	w, err := h.enterWorkflow(ctx)
	if err != nil {
		return future{err: err}
	}
	stored, err := prompt.encode()
	if stored.Schema == nil {
		stored.Schema = valuecheck.SchemaOf(answers.typ)
	}
	rejectIf(w, name, cmp.Or(err, rules.ValidatePresent("send", prompt.Send), stored.Check(), answers.checkType()))
	made := &workflow.Call{Kind: journal.KindQuestion, Path: scopeOf(ctx).path.Child(name), Prompt: stored}
	made.Accept = h.acceptor(answers.typ, made, &answers)
	callers := callersOf(prompt.Send, w)
	made.NewRun = func(execution *workflow.Execution) workflow.StepRun {
		h := h.current()
		latest := h.loop.Journal.LastRound(made.Path)
		var previous round
		if sent := h.loop.Journal.Outcome(made.Path.Child(rules.SendStep(latest.N - 1))); sent != nil {
			previous.untilMs = int64(sent.Number())
		}
		send := func(ctx context.Context) (any, error) {
			return round{n: latest.N, number: latest.Number()}.send(ctx, h.attempt, previous, timeOf(h.NowMs()), within, prompt.Send)
		}
		o := h.optionsOf(stepCall{result: reflect.TypeFor[int64]()})
		o.callers = callers
		return h.newStep(execution, send, o)
	}
	if w.Make(ctx, made) {
		rejectIf(w, name, checkLoss("payload", prompt.Payload))
		w.Record(made, journal.Write{Entry: jobs.NewRound(made.Path, 1, stored)})
	} else if made.Err == nil {
		h.check(func(c *baseCall) error { return c.checkPayload(made.Path, stored.Payload) })
	}
	return h.callFuture(made, delivered(answers.typ))
}

func (h *workflowHost) spawn(ctx context.Context, name, kind string, input any, opts []Option, t reflect.Type) future {
	w, err := h.enterWorkflow(ctx)
	if err != nil {
		return future{err: err}
	}
	child, err := h.current().attempt.newChild(kind, input, opts)
	rejectIf(w, name, err)
	made := &workflow.Call{Kind: journal.KindSpawn, Path: scopeOf(ctx).path.Child(name), Digest: workflow.Digest(child.Input.Metadata)}
	made.Detached = child.Parent.Detached
	f := h.callFuture(made, delivered(t))
	h = h.current()
	var start *journal.Entry
	if w.Make(ctx, made) {
		altered := h.attempt.alterationOfChild(kind, input)
		rejectIf(w, name, h.locked(func(*baseCall) error { return h.tolerate(fmt.Sprintf("the input of %v", made), altered) }))
		if !w.Replaying() {
			_, h.submitEnds[child.ID] = beginSubmit(ctx, &child)
		}
		start = journal.Spawn(made.Path, &child, "", made.CleansUp)
		w.Record(made, journal.Write{Entry: start, Child: &child})
	} else if made.Err == nil {
		start = h.loop.Journal.Start(made.Path)
		h.check(func(c *baseCall) error { return c.checkChildKind(made.Path, kind) })
	}
	if start != nil {
		f.childID = start.Child
	}
	return f
}

func (h *workflowHost) branch(ctx context.Context, fn func() (any, error)) future {
	w, err := h.enterWorkflow(ctx)
	if err != nil {
		return future{err: err}
	}
	var value any
	branch := w.Go(ctx, func() (err error) {
		value, err = fn()
		return err
	})
	return newWorkflowFuture(h, branch, func() (any, error) { return value, branch.Err })
}

func (h *workflowHost) runMap(ctx context.Context, name string, count, limit int, itemAt func(int) mapCall) error {
	w, err := h.enterWorkflow(ctx)
	if err != nil {
		return err
	}
	calls := make([]mapCall, count)
	items := make([]any, count)
	for i := range calls { // now, because another branch may change the items
		calls[i] = itemAt(i)
		items[i] = calls[i].item
	}
	outer := Scope(ctx, name)
	errs := w.Map(ctx, items, limit, func(i int) error {
		return calls[i].run(Scope(outer, strconv.Itoa(i)))
	})
	all := errors.Join(errs...)
	if all == nil {
		return nil
	}
	// An item that cancels the others has the error that matters.
	own := slices.DeleteFunc(slices.Clone(errs), workflow.IsAbort)
	return &mapError{cmp.Or(firstError(append(own, nil)), firstError(errs)), h.FailureOf(all).Causes}
}

func (h *workflowHost) continueAsNew(ctx context.Context, input registry.JSON, altered *valuecheck.Alteration) error {
	w, err := h.enterWorkflow(ctx)
	if err != nil {
		return err
	}
	h = h.current()
	if err := h.locked(func(*baseCall) error { return h.tolerate("the next input", altered) }); err != nil {
		w.Fail(Fail(FailureOutput, fmt.Errorf("cannot continue as new: %w", err)))
	}
	return w.ContinueAsNew(ctx, input)
}

func (h *workflowHost) journalIsLong() bool {
	h = h.current()
	h.attempt.Journal.Lock()
	defer h.attempt.Journal.Unlock()
	return h.loop.Journal.Long()
}
