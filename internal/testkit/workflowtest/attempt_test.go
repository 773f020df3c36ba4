package workflowtest

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// hungAfter is how long the engine waits for a function that it has given up.
const hungAfter = 10 * time.Second

var risks = map[string]float64{"step": 0, firstKind: 0, "risky": 1, "sql": 0.3, "once": 0.3, "limited": 0.3, "question": 0.3}

// attempt checks what has to hold at each moment of one attempt.
type attempt struct {
	*worker
	run   *work.Run
	fence registry.Fence
	// replays counts the runs of the workflow's function. All but the first are rehearsals.
	replays int

	// The oracle's lock guards the rest.
	events                []Event
	called, running       set[string]
	givenUpAt, returnedAt map[string]time.Time
	permits               map[string]registry.PermitRequest
	// leftovers is nil until the handler has returned. It then has what must not remain if the job is
	// suspended or finished, as a path for each problem.
	leftovers map[string]string
	handlerState
}

type attemptKey struct{}

// attemptOf returns nil for a child.
func attemptOf(ctx context.Context) *attempt {
	a, _ := ctx.Value(attemptKey{}).(*attempt)
	return a
}

func (w *worker) beginAttempt(ctx context.Context, run *work.Run) (context.Context, func(work.Outcome, string, error)) {
	if run.ID() != jobID {
		return ctx, func(work.Outcome, string, error) {}
	}
	a := &attempt{
		worker: w, run: run, called: set[string]{}, running: set[string]{},
		givenUpAt: make(map[string]time.Time), returnedAt: make(map[string]time.Time), permits: make(map[string]registry.PermitRequest),
	}
	a.contexts = make(map[string]context.Context)
	w.locked(func() {
		w.attempts = append(w.attempts, a)
		w.openAttempts++
	})
	return context.WithValue(ctx, attemptKey{}, a), a.end
}

func (a *attempt) end(outcome work.Outcome, code string, err error) {
	a.whileAlive(func() {
		a.counts["attempt "+string(outcome)]++
		a.journal()
		// After a cancellation, any error ends the handler, which is too early if the journal has a cleanup.
		isOwnFailure := a.ownFailure != nil && (code != work.FailureReplayDiverged || len(a.entries[journal.KindCanceled]) > 0)
		a.expect((outcome != work.OutcomeRetried || isOwnFailure) && code != work.FailureInvalidStep, "an attempt failed", code, err)
		a.expect(err == nil || !strings.Contains(err.Error(), "differs from its journal"), "catching up has failed", err)
		for problem, path := range a.leftovers {
			a.expect(outcome == work.OutcomeLost || outcome == work.OutcomeReleased || isOwnFailure, problem, path)
		}
	})
	a.locked(func() { a.openAttempts-- })
}

func (a *attempt) Observe(event Event) {
	a.whileAlive(func() {
		a.expect(a.leftovers == nil, "workflow code ran after the end of its attempt", event)
		if a.replays <= 1 {
			a.addEvent(event)
		}
	})
}

func (a *attempt) addEvent(event Event) {
	a.events = append(a.events, event)
	switch event.Type {
	case Called:
		a.called[event.Path] = true
	case GaveUp:
		a.givenUpAt[event.Path] = time.Now()
	}
}

// beginStep is a hook, because a SQL step starts before its function does, with the wait for its row.
func beginStep(ctx context.Context, run *work.Run, name string) (context.Context, func(work.Outcome, string, error)) {
	a := attemptOf(ctx)
	path, _, _ := strings.Cut(name, "/send")
	wasCanceledAtClaim := run.Process().Runs.Cancellation != nil
	a.whileAlive(func() {
		a.expect(a.called[path], "a step ran without a call", path)
		a.expect(a.leftovers == nil, "a step started after the end of its attempt", path)
		a.expect(!a.isGivenUp(path), "a step started after it was given up", path)
		a.expect(!a.inOwnCode, "a step started during own code", path)
		for other := range a.running {
			a.expect(!a.isGivenUp(other) || a.hasHung(other), "a step overtook one that was given up", path, other)
		}
		if len(a.journal().Writes()) > a.writesAtCancellation || wasCanceledAtClaim {
			a.expect(len(a.entries[journal.KindCanceled]) > 0, "a step preceded the cancellation", path)
		}
	})
	return ctx, func(work.Outcome, string, error) {}
}

func (a *attempt) isGivenUp(path string) bool { return !a.givenUpAt[path].IsZero() }

func (a *attempt) hasHung(path string) bool {
	return a.isGivenUp(path) && time.Since(a.givenUpAt[path]) >= hungAfter
}

func (a *attempt) Act(ctx context.Context, call Call) (int64, error) {
	a.whileAlive(func() {
		a.countEffect(call)
		a.running[call.Path] = true
		a.contexts[call.Path] = ctx
		if call.Kind == "once" || call.Kind == "limited" {
			status, _ := a.permitOf(call.Path)
			a.expect(status.Granted, "a step ran without its permit", call.Path)
		}
	})
	if a.plain {
		a.strike(a.faultAt("in a step"))
	}
	err := a.behave(ctx, call)
	a.whileAlive(func() {
		delete(a.running, call.Path)
		if ctx.Err() != nil {
			return
		}
		a.expect(!a.isGivenUp(call.Path) || time.Since(a.givenUpAt[call.Path]) == 0, "a step was given up but not canceled", call.Path)
		if err == nil && call.Kind != "sql" && call.Kind != "question" {
			a.returnedAt[call.Path] = time.Now()
		}
	})
	return a.lastValue.Add(1), err
}

func (a *attempt) behave(ctx context.Context, call Call) error {
	switch {
	case !retry.Sleep(ctx, a.delay(call.Path, 0, 5, 10, 50, 300)):
		return a.resist(ctx, call.Path)
	case call.Kind == firstKind && a.generation == 0:
		return work.Fail("down", errDown)
	case !a.chance(call.Path, failureRates[a.generation]*risks[call.Kind]):
		return nil
	case a.chance(call.Path, 0.5):
		return work.Fail("down", errDown)
	}
	return errDown
}

// resist is the rest of a function that was canceled. It may be slow, hang, or succeed all the same.
func (a *attempt) resist(ctx context.Context, path string) error {
	// A function that hangs after its own timeout fails the attempt.
	if _, isTimed := ctx.Deadline(); !isTimed && !a.crashed() && a.chance(path, 0.04) {
		retry.Sleep(a.alive, hungAfter+2*time.Second)
	}
	retry.Sleep(a.alive, a.delay(path, 0, 0, 20, 20, 400))
	if a.chance(path, 0.2) {
		return nil
	}
	return ctx.Err()
}

func (o *oracle) notePermits(command fsm.Command) {
	body, ok := command.Body.(*fsm.AcquirePermits)
	if !ok {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, a := range o.attempts {
		if a.fence == *command.Fence {
			for _, request := range body.Requests {
				a.permits[request.Path] = request
			}
		}
	}
}

// permitOf asks the registry about a step's latest request.
func (a *attempt) permitOf(path string) (status registry.PermitStatus, exists bool) {
	a.machine.Read(func(v fsm.View) { status, exists = v.KnownPermitStatus(jobID, a.fence, new(a.permits[path]), 0) })
	return status, exists
}

// leave precedes the attempt's last write, which would free a permit that has leaked.
func (a *attempt) leave() {
	a.leftovers = make(map[string]string)
	for path := range a.permits {
		if status, exists := a.permitOf(path); status.Granted || exists && a.isGivenUp(path) {
			a.leftovers["a permit was left"] = path
		}
	}
	for path := range a.running {
		if !a.hasHung(path) {
			a.leftovers["the job left while a function was running"] = path
		}
	}
	// A plain handler does not learn what a timeout has given up if its attempt ends in that turn.
	mayMissTimeout := a.isOver && slices.ContainsFunc(a.journal().Entries(), func(e *journal.Entry) bool { return e.Path.Parent() == journal.ScopeTimeout })
	for path := range a.returnedAt {
		if !a.isGivenUp(path) && !a.isStored(path) && !mayMissTimeout {
			a.leftovers["the job left without storing a result"] = path
		}
	}
}
