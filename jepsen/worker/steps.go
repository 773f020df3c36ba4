package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/work"
)

// The codes with which steps fail. A flaky step is retried until it succeeds.
const (
	flaky    = "flaky"
	declined = "declined"
)

// longBackoff is too long to wait in the worker, so it suspends the job.
const longBackoff = 5100 * time.Millisecond

// step describes a call of work.Do.
type step struct {
	// scope is the path around the step. The harness tracks it apart from package work, so that a
	// wrong path there cannot hide itself.
	scope, name string
	// fault draws the code with which a run fails, or "". It may be nil.
	fault func() string
	// attempts is for work.StepAttempts. With 1, the function makes its failure final itself.
	attempts uint64
}

// namedAct performs an act whose runs and outcomes are noted by their paths, and returns its result.
func (a *attempt) namedAct(ctx context.Context, i int, act history.Act, name string) (string, error) {
	switch act {
	case history.Retried:
		return "", a.step(ctx, step{name: name, fault: a.half(flaky)})
	case history.Fallback:
		err := a.step(ctx, step{name: name, fault: a.half(declined), attempts: uint64(1 + i%2)})
		if stepCode(err) != declined {
			return "first choice", err
		}
		return "fallback", a.step(ctx, step{name: name + " fallback"})
	case history.Loop:
		return a.loop(ctx, name)
	case history.Timeout:
		return a.timeout(ctx, name)
	case history.SignalBranch:
		return a.signalBranch(ctx, name)
	case history.Parallel:
		return a.parallel(ctx, name)
	case history.Mapped:
		return a.mapped(ctx, name)
	case history.Question:
		got, err := work.Question[string](ctx, a.run, name, a.drawDeadline(), func(ctx context.Context, number uint64) error {
			a.started(ctx, name+"/send", "")
			a.effect(i, fmt.Sprint(number))
			return nil
		}).Await(ctx)
		if errors.Is(err, work.ErrNoAnswer) {
			return "", nil
		}
		return got, err
	case history.DoCall:
		return "", a.step(ctx, step{name: name, attempts: uint64(1 + i%2), fault: func() string {
			if a.providerIsDown() {
				return history.ProviderDown
			}
			return ""
		}})
	}
	return "", fmt.Errorf("unknown act %q", act)
}

// loop charges three items, skips those that are declined, and returns the others. Its timer makes
// later attempts replay a loop that is half done.
func (a *attempt) loop(ctx context.Context, name string) (charged string, err error) {
	for _, item := range []string{"a", "b", "c"} {
		ctx, scope := work.Scope(work.Scope(ctx, name), item), name+"/"+item+"/"
		if err = a.step(ctx, step{scope: scope, name: "charge", fault: a.half(declined), attempts: 1}); err == nil {
			charged += item
		} else if stepCode(err) != declined {
			return "", err
		}
		if item == "b" {
			if err := a.timer(ctx, scope, "pause", 400*time.Millisecond); err != nil {
				return "", err
			}
		}
	}
	return charged, nil
}

// timeout returns how far the calls under a timeout have come.
func (a *attempt) timeout(ctx context.Context, name string) (string, error) {
	// In the handler's own scope, the timer that is left open would rule out a continue.
	ctx, scope := work.Scope(ctx, name), name+"/"
	ctx, cancel := work.WithTimeout(ctx, a.run, "limit", a.drawTime(10*time.Millisecond, 400*time.Millisecond))
	defer cancel()
	reached := "nothing"
	err := a.step(ctx, step{scope: scope, name: "step", fault: a.half(flaky)})
	if err == nil {
		reached = "step"
		err = a.timer(ctx, scope, "timer", 200*time.Millisecond)
	}
	switch {
	case err == nil:
		return "timer", nil
	case errors.Is(err, context.DeadlineExceeded):
		return reached, nil
	}
	return "", err
}

// signalBranch returns the signal that a branch has taken beside a step of the handler.
func (a *attempt) signalBranch(ctx context.Context, name string) (string, error) {
	signal := work.Go(work.Scope(ctx, name), a.run, func(ctx context.Context) (string, error) {
		return work.OnSignal[string](ctx, a.run, Signal).Await(ctx)
	})
	if err := a.step(ctx, step{name: name + " step", fault: a.half(flaky)}); err != nil {
		return "", err
	}
	return signal.Await(ctx)
}

// parallel runs three steps beside a timer, and returns the order of their ends. The handler's own
// code runs after the timer, while those steps may still be running.
func (a *attempt) parallel(ctx context.Context, name string) (order string, err error) {
	var branches []*work.Future[bool]
	for _, branch := range []string{"a", "b", "c"} {
		branches = append(branches, work.Go(ctx, a.run, func(ctx context.Context) (bool, error) {
			err := a.step(ctx, step{name: name + " " + branch, fault: a.half(flaky)})
			order += branch
			return true, err
		}))
	}
	if err := a.timer(ctx, "", name, 150*time.Millisecond); err != nil {
		return "", err
	}
	order += "T"
	if err := a.mishap(ctx); err != nil {
		return "", err
	}
	_, err = work.All(ctx, branches...)
	return order, err
}

// mapped runs a step and a timer for each item, two items at a time, and returns the order of their ends.
func (a *attempt) mapped(ctx context.Context, name string) (order string, err error) {
	_, err = work.Map(ctx, a.run, name, []int{0, 1, 2}, 2, func(ctx context.Context, item int) (bool, error) {
		scope := fmt.Sprint(name, "/", item, "/")
		if err := a.step(ctx, step{scope: scope, name: "fetch", fault: a.half(flaky)}); err != nil {
			return false, err
		}
		order += fmt.Sprint("s", item)
		err := a.timer(ctx, scope, "pause", 150*time.Millisecond)
		order += fmt.Sprint("t", item)
		return true, err
	})
	return order, err
}

// timer waits for a random time, and notes when the timer was due.
func (a *attempt) timer(ctx context.Context, scope, name string, longest time.Duration) error {
	due, err := work.Timer(ctx, a.run, name, a.drawTime(50*time.Millisecond, longest)).Await(ctx)
	if err == nil {
		a.got(history.StepOutcome{Step: scope + name, Value: fmt.Sprint(due.UnixMilli())})
	}
	return err
}

// step calls work.Do, and notes every run of the function and the outcome.
func (a *attempt) step(ctx context.Context, s step) error {
	path := s.scope + s.name
	result, err := work.Do(ctx, a.run, s.name, func(ctx context.Context) (result history.StepResult, err error) {
		code := ""
		if s.fault != nil {
			code = s.fault()
		}
		result.Run = a.started(ctx, path, code)
		a.rest(ctx, 20*time.Millisecond)
		if code != "" {
			return result, a.stepFailure(s, code, errors.New(result.Run))
		}
		a.succeeded(result.Run)
		return result, nil
	}, work.StepAttempts(s.attempts), work.StepBackoff(10*time.Millisecond, 50*time.Millisecond))
	// An interruption is no outcome, because no run has produced it.
	if failed, ok := errors.AsType[*work.StepError](err); ok && failed.Code != work.FailureInterrupted {
		a.got(history.StepOutcome{Step: path, Run: failed.Message, Code: failed.Code})
	} else if err == nil {
		a.got(history.StepOutcome{Step: path, Run: result.Run})
	}
	return err
}

// stepFailure chooses how a step's function fails.
func (a *attempt) stepFailure(s step, code string, cause error) error {
	if s.attempts == 1 {
		return work.Fail(code, cause)
	}
	if code == flaky {
		switch n := a.draw(32); {
		case n < 4:
			panic(cause)
		case n < 8:
			return work.Snooze(20 * time.Millisecond)
		case n == 8 && a.Outages: // not on the last worker, which the end of the run waits for
			return work.Retry(longBackoff, work.Code(code, cause))
		}
	}
	return work.Code(code, cause)
}

// half returns a fault that fails half of all runs. A step that wrongly runs again is thus likely
// to change its outcome.
func (a *attempt) half(code string) func() string {
	return func() string { return []string{"", code}[a.draw(2)] }
}

// started notes a run of a step's function before it has any effect, and returns its ID.
func (a *attempt) started(ctx context.Context, path, code string) (id string) {
	key := work.IdempotencyKey(ctx)
	a.note(func() {
		id = fmt.Sprintf("run %d.%d", a.seen.Token, len(a.seen.Runs))
		a.seen.Runs = append(a.seen.Runs, history.StepRun{Step: path, Key: key, ID: id, Code: code})
	})
	return id
}

func (a *attempt) succeeded(runID string) {
	a.note(func() {
		a.seen.Runs[slices.IndexFunc(a.seen.Runs, func(run history.StepRun) bool { return run.ID == runID })].Succeeded = true
	})
}

func (a *attempt) got(outcome history.StepOutcome) {
	a.note(func() { a.seen.Outcomes = append(a.seen.Outcomes, outcome) })
}

// stepCode returns the code of a work.StepError, or "" for any other error.
func stepCode(err error) string {
	if failed, ok := errors.AsType[*work.StepError](err); ok {
		return failed.Code
	}
	return ""
}
