package work_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

var withKey = work.Unique("user/7")

func (s *scenario) send(message string, opts ...work.Option) work.Job {
	s.Helper()
	job, err := work.SignalOrSubmit(s.Context(), s.r.(registry.Conversations), "job", "user/7", "input of "+message, "message", message, opts...)
	check(s.T, err)
	return job
}

// chain waits for a job and its successors, and returns their results.
func (s *scenario) chain(id string) (results []string) {
	s.Helper()
	for id != "" {
		result, err := work.Await[any](s.Context(), s.r, id)
		check(s.T, err)
		job, err := work.Status(s.Context(), s.r, id)
		check(s.T, err)
		results, id = append(results, fmt.Sprint(result)), job.Runs.Successor
	}
	return results
}

// digest reads one message, and takes a minute to send it.
func digest(ctx context.Context, s script) (any, error) {
	message, err := work.OnSignal[string](ctx, s.run, "message").Await(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.down(); message == "fails" && err != nil {
		return nil, err
	}
	_, err = work.Do(ctx, s.run, "send", s.slow(message, time.Minute))
	return string(s.run.Process().Input.Metadata), err
}

// Covers G23.
func TestSignalOrSubmit_ASuccessorGetsWhatArrivesInTheLastStep(t *testing.T) {
	playBoth(t, digest, func(s *scenario) {
		s.send("a")
		time.Sleep(time.Second)
		for _, message := range strings.Fields("b b c b") {
			if job := s.send(message, work.ID(message)); job.ID != "job" || !job.Duplicate {
				t.Errorf("%s went to %+v", message, job)
			}
		}
		if inputs := strings.Join(s.chain("job"), " "); inputs != `null "input of c" "input of c"` {
			t.Errorf("the jobs had the inputs %s", inputs)
		}
		s.send("b", work.ID("b"))
		if job := s.send("d"); job.Duplicate || len(s.chain(job.ID)) != 1 {
			t.Errorf("a signal for a free key went to %+v", job)
		}
		s.did("a b c d")
		if warnings := s.record().Runs.Warnings; len(warnings) > 0 {
			t.Errorf("the warnings are %q", warnings)
		}
	}, withKey)
}

func TestSignalOrSubmit_RejectsAnIDOfAnotherSignal(t *testing.T) {
	play(t, digest, func(s *scenario) {
		s.send("a", work.ID("chat"))
		_, err := work.SignalOrSubmit(s.Context(), s.r.(registry.Conversations), "job", "user/7", "input of a", "message", "b", work.ID("chat"))
		if !errors.Is(err, registry.ErrAlreadyExists) || !strings.Contains(err.Error(), "an ID of its own") {
			t.Errorf("the error is %v", err)
		}
	}, withKey)
}

func TestSignalOrSubmit_AFailedJobKeepsItsSignals(t *testing.T) {
	play(t, digest, func(s *scenario) {
		s.send("fails")
		s.send("b")
		s.fails("down", "503")
		check(t, s.resume(registry.Continuation{}))
		s.chain("job")
		s.did("fails b")
	}, withKey, work.After(time.Second))
}

func TestSignalOrSubmit_WaitsForAJobThatIsBeingCanceled(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.run.ID() != "job" {
			return digest(ctx, s)
		}
		time.Sleep(time.Minute)
		s.note("stopped")
		return nil, ctx.Err()
	}, func(s *scenario) {
		time.Sleep(time.Second)
		check(t, work.Cancel(s.Context(), s.r, "job", "enough"))
		s.chain(s.send("a").ID)
		s.did("stopped a")
	}, withKey)
}

// Covers G23.
func TestSignalOrSubmit_AHandlerThatReadsNothingGetsNoEndlessChain(t *testing.T) {
	for name, test := range map[string]struct {
		handler scenarioHandler
		jobs    int
	}{
		"returns": {func(context.Context, script) (any, error) { return nil, nil }, 2},
		"continues first": {func(ctx context.Context, s script) (any, error) {
			if s.generation() == 0 {
				return s.next(ctx)
			}
			return nil, nil
		}, 2},
		"gives up its wait": {func(ctx context.Context, s script) (any, error) {
			work.OnSignal[string](ctx, s.run, "message")
			return nil, nil
		}, 101},
		"gives up its wait and runs a step": {func(ctx context.Context, s script) (any, error) {
			work.OnSignal[string](ctx, s.run, "message")
			return work.Do(ctx, s.run, "remind", s.slow("reminder", time.Second))
		}, 2},
		"takes too few signals and runs a step": {func(ctx context.Context, s script) (any, error) {
			if err := s.joinUntilIdle(ctx, s.waitsFor(ctx, 3)); err != nil {
				return nil, err
			}
			return work.Do(ctx, s.run, "remind", s.slow("reminder", time.Second))
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, test.handler, func(s *scenario) {
				s.send("a")
				if jobs := len(s.chain("job")); jobs != test.jobs {
					t.Errorf("%d jobs ran, want %d", jobs, test.jobs)
				}
			}, withKey, work.After(time.Second))
		})
	}
}

func TestSignalOrSubmit_ARestartKeepsTheSignals(t *testing.T) {
	play(t, digest, func(s *scenario) {
		s.send("fails")
		s.send("b")
		s.fails("down", "503")
		check(t, s.resume(registry.Continuation{Restart: true}))
		s.chain("job")
		s.did("fails b")
	}, withKey, work.After(time.Second))
}

func TestSignalOrSubmit_AHandlerCannotReturnBeforeASignalThatItHasTaken(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if err := s.do(ctx, "first", nil); err != nil || s.deployed.Swap(true) {
			return nil, err
		}
		return nil, errors.Join(s.listen(ctx, "message"), errors.New("503"))
	}, func(s *scenario) {
		s.send("a")
		s.staysDiverged("signal 'message'")
	}, withKey, work.After(time.Second), work.Attempts(2))
}

// Covers G23.
func TestSignal_AnUnreadOneGivesOneWarning(t *testing.T) {
	for _, name := range []string{"message", "misspelled"} {
		t.Run(name, func(t *testing.T) {
			play(t, digest, func(s *scenario) {
				s.signal(name, "a")
				s.signal("message", "b")
				s.completes("null")
				s.warns("without reading all of its signals")
				if warnings := s.record().Runs.Warnings; len(warnings) != 1 {
					t.Errorf("the warnings are %q", warnings)
				}
			}, work.After(time.Second))
		})
	}
}

func TestSignal_OneThatArrivesAfterTheLastCallGivesAWarning(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if err := s.listen(ctx, "message"); err != nil {
			return nil, err
		}
		return "done", work.Signal(ctx, s.r, "job", "message", "late")
	}, func(s *scenario) {
		s.signal("message", "a")
		s.completes("done")
		s.warns("without reading all of its signals")
	})
}
