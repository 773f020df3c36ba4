package work_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// awaitScenario is a scenario whose job awaits submitted jobs. It is also the registry of that job's worker.
type awaitScenario struct {
	*scenario
	*memory.Registry
	// reads counts the records of other jobs that the worker has read.
	reads atomic.Int64
}

func (s *awaitScenario) GetProcess(ctx context.Context, id string) (registry.ProcessRecord, error) {
	if id != "job" {
		s.reads.Add(1)
	}
	return s.Registry.GetProcess(ctx, id)
}

// playAwait plays a scenario with a plain handler and with a workflow. The job starts when the test first blocks.
func playAwait(t *testing.T, handler scenarioHandler, test func(s *awaitScenario), opts ...work.Option) {
	for _, style := range []string{"plain", "workflow"} {
		t.Run(style, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := memory.New()
				s := &awaitScenario{scenario: &scenario{T: t, r: r}, Registry: r}
				parents := work.NewWorker(s, work.WithLogger(slog.New(slog.NewTextHandler(s, nil))))
				if style == "plain" {
					s.setup(handler)(parents)
				} else {
					work.HandleWorkflow(parents, "job", func(ctx context.Context, run *work.Run, _ any) (any, error) {
						return handler(ctx, script{s.scenario, run})
					})
				}
				runUntilCleanup(t, parents)
				children := work.NewWorker(r, work.WithLogger(slog.New(slog.DiscardHandler)))
				work.Handle(children, "child", s.runAwaited)
				runUntilCleanup(t, children)
				submit(t, r, "job", nil, append(opts, work.After(time.Millisecond))...)
				test(s)
			})
		})
	}
}

// runAwaited returns its input. With "signal" it waits for one first, and with "down" it fails until the deploy.
func (s *awaitScenario) runAwaited(ctx context.Context, run *work.Run, in string) (string, error) {
	switch in {
	case "signal":
		return work.OnSignal[string](ctx, run, "go").Await(ctx)
	case "down":
		return "repaired", s.down()
	}
	return in, nil
}

func (s *awaitScenario) submitChild(id, input string, opts ...work.Option) {
	s.Helper()
	_, err := work.Submit(s.Context(), s.r, "child", input, append(opts, work.ID(id))...)
	check(s.T, err)
}

var causedByJob = work.CausedBy("job")

func (s script) awaitChild(ctx context.Context, id string) error {
	_, err := work.AwaitChild[string](ctx, s.run, id)
	return err
}

// releaseAfter is a branch that lets the job next finish once the job id has.
func (s script) releaseAfter(id, next string) func(context.Context) error {
	return func(ctx context.Context) error {
		if err := s.awaitChild(ctx, id); err != nil {
			return err
		}
		_, err := work.Do(ctx, s.run, "release", func(ctx context.Context) (any, error) {
			return nil, work.Signal(ctx, s.r, next, "go", "released")
		})
		return err
	}
}

func TestAwaitChildren_FailsIfAnyChildNeedsTheParentsSerialKey(t *testing.T) {
	var r work.Registry
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "child", func(ctx context.Context, run *work.Run, _ any) (time.Time, error) {
			return work.Timer(ctx, run, "nap", time.Minute).Await(ctx)
		})
		work.Handle(w, "parent", func(ctx context.Context, run *work.Run, _ any) ([]int, error) {
			_, err := work.SubmitAll(ctx, r, []work.Submission{
				{Kind: "child", Options: []work.Option{work.ID("blocked"), work.CausedBy(run.ID()), work.Serial("k")}},
				{Kind: "child", Options: []work.Option{work.ID("free"), work.CausedBy(run.ID())}},
			})
			if err != nil {
				return nil, err
			}
			return work.AwaitChildren[int](ctx, run, "blocked", "free")
		})
	}, func(t *testing.T, memory work.Registry) {
		r = memory
		submit(t, r, "parent", nil, work.Serial("k"))
		mustFail(t, r, "parent", work.FailureCannotWait)
	})
}

func TestAwaitChild_EachBranchWakesTheJob(t *testing.T) {
	for name, opts := range map[string][]work.Option{"caused": {causedByJob}, "unrelated": nil} {
		for first, second := range map[string]string{"a": "b", "b": "a"} {
			t.Run(name+" "+first, func(t *testing.T) {
				playAwait(t, func(ctx context.Context, s script) (any, error) {
					return "done", s.inBranches(ctx, s.releaseAfter(first, second), func(ctx context.Context) error { return s.awaitChild(ctx, second) })
				}, func(s *awaitScenario) {
					s.submitChild(first, "signal", opts...)
					s.submitChild(second, "signal", opts...)
					time.Sleep(10*time.Minute + time.Second)
					began := time.Now()
					check(s.T, work.Signal(s.Context(), s.r, first, "go", "released"))
					s.completes("done")
					if took := time.Since(began); opts != nil && took > 5*time.Second {
						s.Errorf("the job finished %v after its child", took)
					}
				})
			})
		}
	}
}

func TestAwaitChild_IsWokenBesideAWaitForAllChildren(t *testing.T) {
	playAwait(t, func(ctx context.Context, s script) (any, error) {
		return "done", s.inBranches(ctx, func(ctx context.Context) error {
			_, err := work.AwaitChildren[string](ctx, s.run, "a", "b")
			return err
		}, s.releaseAfter("b", "a"))
	}, func(s *awaitScenario) {
		s.submitChild("a", "signal", causedByJob)
		s.submitChild("b", "b", causedByJob, work.After(time.Minute))
		s.completes("done")
	})
}

func TestAwaitChild_BranchesShareOneWait(t *testing.T) {
	playAwait(t, func(ctx context.Context, s script) (any, error) {
		return work.Map(ctx, s.run, "all", []int{0, 1}, 2, func(ctx context.Context, _ int) (string, error) {
			return work.AwaitChild[string](ctx, s.run, "other")
		})
	}, func(s *awaitScenario) {
		s.submitChild("other", "x", work.After(time.Hour))
		s.completes("[x x]")
		s.ran(2, 0)
	})
}

func TestAwaitChild_CanBeAwaitedAgainAfterATimeout(t *testing.T) {
	playAwait(t, func(ctx context.Context, s script) (any, error) {
		limited, cancel := work.WithTimeout(ctx, s.run, "patience", time.Minute)
		defer cancel()
		_, late := work.AwaitChildren[string](limited, s.run, "never", "slow")
		result, err := work.AwaitChild[string](ctx, s.run, "slow")
		return fmt.Sprint(errors.Is(late, context.DeadlineExceeded), " ", result), errors.Join(err, s.nap(ctx))
	}, func(s *awaitScenario) {
		s.submitChild("never", "signal", causedByJob)
		s.submitChild("slow", "slow", causedByJob, work.After(time.Hour))
		s.completes("true slow")
		s.ran(4, 0)
	})
}

func TestAwaitChild_TimeoutFailsTheJob(t *testing.T) {
	playAwait(t, func(ctx context.Context, s script) (any, error) {
		ctx, cancel := work.WithTimeout(ctx, s.run, "patience", time.Minute)
		defer cancel()
		return work.AwaitChild[string](ctx, s.run, "slow")
	}, func(s *awaitScenario) {
		s.submitChild("slow", "slow", causedByJob, work.After(80*time.Second))
		s.fails(work.FailureWorkflowTimeout, "")
		check(s.T, s.resume(registry.Continuation{}))
		s.completes("slow")
	})
}

// The job is away while both become ready, so only their times can decide.
func TestAwaitChild_GoesByTheEndOfTheChild(t *testing.T) {
	for want, end := range map[string]time.Duration{"false": 10 * time.Second, "true": 30 * time.Second} {
		playAwait(t, func(ctx context.Context, s script) (any, error) {
			limited, cancel := work.WithTimeout(ctx, s.run, "patience", 20*time.Second)
			defer cancel()
			if err := s.do(ctx, "begin", nil); err != nil {
				return nil, err
			}
			if s.run.Attempt() == 1 {
				return nil, work.Snooze(time.Minute)
			}
			return errors.Is(s.awaitChild(limited, "child"), context.DeadlineExceeded), nil
		}, func(s *awaitScenario) {
			s.submitChild("child", "x", work.After(end))
			s.completes(want)
		})
	}
}

func TestAwaitChild_KeepsResultsOfDeletedJobs(t *testing.T) {
	for name, child := range map[string]struct{ id, result string }{
		"large result": {"child", document},
		"unusual ID":   {"a/b%2F:1 #", "x"},
		"long ID":      {strings.Repeat("i", registry.MaxIDBytes), "x"},
	} {
		t.Run(name, func(t *testing.T) {
			playAwait(t, func(ctx context.Context, s script) (any, error) {
				first, err := work.AwaitChild[string](ctx, s.run, child.id)
				if err = errors.Join(err, s.nap(ctx)); err != nil {
					return nil, err
				}
				again, err := work.AwaitChild[string](ctx, s.run, child.id)
				return first == child.result && again == first, err
			}, func(s *awaitScenario) {
				s.submitChild(child.id, child.result, work.After(5*time.Second))
				s.suspends()
				pruneEvenIfNeeded(s.T, s.Registry, registry.ProcessListFilter{})
				s.completes("true")
				s.ran(3, 0)
			})
		})
	}
}

func TestAwaitChild_TakesSeveralLargeResults(t *testing.T) {
	playAwait(t, func(ctx context.Context, s script) (any, error) {
		results, err := awaitInItems(ctx, s.run, "a", "b", "c")
		return slices.Equal(results, []string{document, "small", document}), errors.Join(err, s.nap(ctx))
	}, func(s *awaitScenario) {
		for id, input := range map[string]string{"a": document, "b": "small", "c": document} {
			s.submitChild(id, input, causedByJob)
		}
		s.completes("true")
	})
}

func TestAwaitChild_MissingJobIsRetried(t *testing.T) {
	playAwait(t, func(ctx context.Context, s script) (any, error) {
		return work.AwaitChild[string](ctx, s.run, "late")
	}, func(s *awaitScenario) {
		time.Sleep(10 * time.Second)
		if failure := s.record().Runs.LastFailure; failure == nil || !strings.Contains(failure.Message, "cannot await job `late`") {
			s.Errorf("the latest failure is %+v", failure)
		}
		s.submitChild("late", "x")
		s.completes("x")
	})
}

func TestAwaitChildren_DoesNotSeeAFailureThatWasContinued(t *testing.T) {
	playAwait(t, func(ctx context.Context, s script) (any, error) {
		return work.AwaitChildren[string](ctx, s.run, "broken", "slow")
	}, func(s *awaitScenario) {
		s.submitChild("broken", "down", causedByJob)
		s.submitChild("slow", "slow", causedByJob, work.After(time.Hour))
		s.suspends()
		s.deployed.Store(true)
		_, err := s.ContinueProcess(s.Context(), "broken", registry.Continuation{Force: true})
		check(s.T, err)
		s.completes("[repaired slow]")
		s.ran(2, 0)
	})
}

func awaitInItems(ctx context.Context, run *work.Run, ids ...string) ([]string, error) {
	return work.Map(ctx, run, "all", ids, len(ids), func(ctx context.Context, id string) (string, error) {
		result, err := work.AwaitChild[string](ctx, run, id)
		if failure, ok := errors.AsType[*work.Failure](err); ok {
			return "", work.Fail(failure.Code, failure)
		}
		return result, err
	})
}

var fanIns = map[string]func(context.Context, *work.Run, ...string) ([]string, error){
	"AwaitChildren": work.AwaitChildren[string],
	"Map":           awaitInItems,
}

func TestAwaitChild_ContinueResumesTheFailedChildren(t *testing.T) {
	for name, fanIn := range fanIns {
		t.Run(name, func(t *testing.T) {
			playAwait(t, func(ctx context.Context, s script) (any, error) {
				return fanIn(ctx, s.run, "a", "b", "c", "d")
			}, func(s *awaitScenario) {
				for id, input := range map[string]string{"a": "a", "b": "down", "c": "c", "d": "down"} {
					s.submitChild(id, input, causedByJob)
				}
				if result, err := s.await(); err == nil || !strings.Contains(err.Error(), "503") {
					s.Fatalf("the job ended with %v, %v", result, err)
				}
				check(s.T, s.resume(registry.Continuation{}))
				s.completes("[a repaired c repaired]")
			}, work.Attempts(1))
		})
	}
}

func TestAwaitChild_ReadsAreLinear(t *testing.T) {
	const children = 200
	var ids []string
	for i := range children {
		ids = append(ids, fmt.Sprint("child-", i))
	}
	for name, fanIn := range fanIns {
		t.Run(name, func(t *testing.T) {
			playAwait(t, func(ctx context.Context, s script) (any, error) {
				results, err := fanIn(ctx, s.run, ids...)
				return len(results), err
			}, func(s *awaitScenario) {
				for i, id := range ids {
					s.submitChild(id, "x", causedByJob, work.After(time.Duration(i%2)*time.Minute))
				}
				s.completes(fmt.Sprint(children))
				s.Logf("%d reads in %d attempts", s.reads.Load(), s.record().Runs.Attempts)
				if reads := s.reads.Load(); reads > 5*children {
					s.Errorf("the job read %d records of its %d children", reads, children)
				}
			})
		})
	}
}
