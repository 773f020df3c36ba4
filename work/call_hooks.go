package work

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

func hooksOf(ctx context.Context) []Hooks {
	hooks, _ := ctx.Value(hooksKey{}).([]Hooks)
	return hooks
}

// submitEnds has the functions that the Submit hooks of one job have returned.
type submitEnds []func(Job, error)

func beginSubmit(ctx context.Context, job *registry.ProcessRegistration) (context.Context, submitEnds) {
	var ends submitEnds
	for _, h := range hooksOf(ctx) {
		if h.Submit == nil {
			continue
		}
		labels := labelMap(job.Policy.Labels)
		var end func(Job, error)
		if ctx, end = h.Submit(ctx, job.Identity.Kind, labels); end != nil {
			ends = append(ends, end)
		}
		job.Policy.Labels = nil
		for _, key := range slices.Sorted(maps.Keys(labels)) {
			job.Policy.Labels = append(job.Policy.Labels, registry.Label{Key: key, Value: labels[key]})
		}
	}
	return ctx, ends
}

func (ends submitEnds) call(job Job, err error) {
	for _, end := range slices.Backward(ends) {
		end(job, err)
	}
}

func labelMap(labels []registry.Label) map[string]string {
	m := make(map[string]string, len(labels))
	for _, label := range labels {
		m[label.Key] = label.Value
	}
	return m
}

// endSpawn tells the hooks that a child was registered.
func (h *handlerRun) endSpawn(w journal.Write) {
	ends := h.submitEnds[w.Child.ID]
	delete(h.submitEnds, w.Child.ID)
	if ends != nil {
		job := jobOf(registry.ProcessRecord{ProcessRegistration: *w.Child, CreatedAtMs: w.Entry.AtMs})
		job.State = registry.StateRunning
		h.attempt.Journal.AfterUnlock(func() { ends.call(job, nil) })
	}
}

// runEnds has the functions that the hooks of one attempt, or of one run of a step, have returned.
type runEnds []func(Outcome, string, error)

// beginHooks calls the Step hooks, or the Attempt hooks if step is nil.
func (a *attempt) beginHooks(ctx context.Context, step *string) (context.Context, runEnds) {
	var ends runEnds
	for _, h := range a.hooks {
		var end func(Outcome, string, error)
		switch {
		case step == nil && h.Attempt != nil:
			ctx, end = h.Attempt(ctx, a.public)
		case step != nil && h.Step != nil:
			ctx, end = h.Step(ctx, a.public, *step)
		}
		if end != nil {
			ends = append(ends, end)
		}
	}
	return ctx, ends
}

func (ends runEnds) call(outcome Outcome, code string, err error) {
	for _, end := range slices.Backward(ends) {
		end(outcome, code, err)
	}
}

// observedStep is a run of a step's function that has hooks.
type observedStep struct {
	name string
	// ctx is that of the step's caller, which is still live when the hooks learn the outcome.
	ctx  context.Context
	ends runEnds
}

// observeStep makes one run of a step's function, and then tells the Step hooks its outcome.
func (c *baseCall) observeStep(ctx context.Context, name string, run func() (*journal.Entry, error)) (entry *journal.Entry, err error) {
	if c.attempt.hooks == nil {
		return run()
	}
	step := &observedStep{name: name, ctx: ctx}
	c.observed, err = step, errUnwound
	defer func() {
		outcome, code, cause := stepOutcome(entry, err)
		c.attempt.Journal.AfterUnlock(func() { step.ends.call(outcome, code, cause) })
	}()
	return run()
}

// begin calls the Step hooks, and adds their values to the function's context. The step already counts
// as running then, because the journal's lock must be free, and other calls may end the attempt meanwhile.
func (s *observedStep) begin(ctx context.Context, a *attempt) context.Context {
	var values context.Context
	values, s.ends = a.beginHooks(s.ctx, &s.name)
	return leasing.WithValuesOf(ctx, values)
}

// stepOutcome describes a run of a step's function that has led to an entry, or else to an error.
func stepOutcome(entry *journal.Entry, err error) (Outcome, string, error) {
	stepErr, _ := err.(*StepError)
	switch {
	case entry != nil && entry.Kind == journal.KindRetry && entry.Error == nil:
		return OutcomeWaiting, "", nil
	case entry != nil && entry.Kind == journal.KindRetry:
		return OutcomeRetried, entry.Error.Code, stepErrorOf(entry)
	case entry != nil && entry.Failure():
		return OutcomeFailed, entry.Error.Code, stepErrorOf(entry)
	case err == nil:
		return OutcomeCompleted, "", nil
	case errors.Is(err, ErrWaiting) || snoozed(err):
		return OutcomeWaiting, "", nil
	case stepErr != nil && stepErr.Code == FailureInterrupted:
		return OutcomeCancelled, "", err
	case errors.Is(err, client.ErrLeaseLost):
		return OutcomeLost, "", err
	case errors.Is(err, ErrDraining) || errors.Is(err, ErrProcessEnded):
		return OutcomeReleased, "", err
	}
	return OutcomeFailed, failureOf(err).Code, err
}

// errUnwound is what the hooks learn of a step whose function did not return to its caller.
var errUnwound = &codedError{code: FailurePanic, cause: errors.New("the step panicked or called runtime.Goexit")}
