package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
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
	// body runs before the function returns, and gives the step its value. It may be nil.
	body func(ctx context.Context) (string, error)
	// attempts is for work.StepAttempts. With 1, the function makes its failure final itself.
	attempts uint64
}

// namedAct performs an act that uses work.Do or a named wait, and returns its result.
func (a *attempt) namedAct(ctx context.Context, i int, act history.Act, name string) (string, error) {
	switch act {
	case history.Retried:
		return a.step(ctx, step{name: name, fault: a.half(flaky)})
	case history.Fallback:
		_, err := a.step(ctx, step{name: name, fault: a.half(declined), attempts: uint64(1 + i%2)})
		if stepCode(err) != declined {
			return "first choice", err
		}
		_, err = a.step(ctx, step{name: name + " fallback"})
		return "fallback", err
	case history.Loop:
		return a.loop(ctx, name)
	case history.NestedTimer, history.NestedSignal:
		return a.nested(ctx, act, name)
	case history.Parallel:
		return "", a.parallel(ctx, name)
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
		return a.step(ctx, step{name: name, attempts: uint64(1 + i%2), fault: func() string {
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
		if _, err = a.step(ctx, step{scope: scope, name: "charge", fault: a.half(declined), attempts: 1}); err == nil {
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

// nested runs a step whose function runs again after its wait and after its failures, while the
// steps inside it must not. It returns the signal, if it waits for one.
func (a *attempt) nested(ctx context.Context, act history.Act, name string) (string, error) {
	scope := name + "/"
	return a.step(ctx, step{name: name, fault: a.half(flaky), body: func(ctx context.Context) (signal string, err error) {
		if _, err = a.step(ctx, step{scope: scope, name: "before"}); err != nil {
			return "", err
		}
		if act == history.NestedTimer {
			err = a.timer(ctx, scope, "timer", 400*time.Millisecond)
		} else if signal, err = work.OnSignal[string](ctx, a.run, Signal).Await(ctx); err == nil {
			a.got(history.StepOutcome{Step: scope + Signal, Value: signal})
		}
		if err == nil {
			_, err = a.step(ctx, step{scope: scope, name: "after"})
		}
		return signal, err
	}})
}

// parallel runs three steps beside a timer. In the first pass, one goroutine is so slow that it
// reaches its step only after the wait has returned. If that has suspended the job, the worker calls
// the handler again under the same lease.
func (a *attempt) parallel(ctx context.Context, name string) error {
	var steps sync.WaitGroup
	errs, waited := make([]error, 4), make(chan struct{})
	for n := 1; n < len(errs); n++ {
		steps.Go(func() {
			if n == 1 && a.seen.Pass == 0 {
				<-waited
			}
			_, errs[n] = a.step(ctx, step{name: fmt.Sprint(name, " branch ", n), fault: a.half(flaky)})
		})
	}
	errs[0] = a.timer(ctx, "", name, 1500*time.Millisecond)
	close(waited)
	steps.Wait()
	for _, err := range errs {
		if err != nil && stepCode(err) == "" {
			return err // it ends the attempt, whatever the others returned
		}
	}
	return cmp.Or(errs...)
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
func (a *attempt) step(ctx context.Context, s step) (string, error) {
	path := s.scope + s.name
	result, err := work.Do(ctx, a.run, s.name, func(ctx context.Context) (result history.StepResult, err error) {
		code := ""
		if s.fault != nil {
			code = s.fault()
		}
		result.Run = a.started(ctx, path, code)
		a.rest(ctx, 20*time.Millisecond)
		if s.body != nil {
			result.Value, err = s.body(ctx)
		}
		if err == nil && code != "" {
			err = a.stepFailure(s, code, errors.New(result.Run))
		}
		if err == nil {
			a.succeeded(result.Run)
		}
		return result, err
	}, work.StepAttempts(s.attempts), work.StepBackoff(10*time.Millisecond, 50*time.Millisecond))
	// An interruption is no outcome, because the handler returns it and so leaves it unrecorded.
	if failed, ok := errors.AsType[*work.StepError](err); ok && failed.Code != work.FailureInterrupted {
		a.got(history.StepOutcome{Step: path, Run: failed.Message, Code: failed.Code})
	} else if err == nil {
		a.got(history.StepOutcome{Step: path, Run: result.Run, Value: result.Value})
	}
	return result.Value, err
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
		id = fmt.Sprintf("run %d.%d.%d", a.seen.Token, a.seen.Pass, len(a.seen.Runs))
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
