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

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
)

// treeScenario is a scenario whose job has children. It is also the registry of the job's worker, so
// that a test can disturb that worker alone.
type treeScenario struct {
	*scenario
	*memory.Registry
	// restart drains the job's worker, and starts another.
	restart func()

	// cutOff is the fencing token of a lease that cannot be renewed.
	cutOff atomic.Uint64
	// deaf hides cancel requests from watches, and loseResponse drops the response to the next batch.
	deaf, loseResponse atomic.Bool
	// beforeWrite runs once, before the next batch or append whose replay key contains its text.
	beforeWrite atomic.Pointer[hook]
	// batches counts those that spawn children.
	batches atomic.Int64
}

type hook struct {
	key string
	run func()
}

var errUnreachable = registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the cluster is unreachable")

func (s *treeScenario) intercept(request registry.ProcessEventAppendRequest) {
	if h := s.beforeWrite.Load(); h != nil && strings.Contains(request.Replay.Key, h.key) && s.beforeWrite.CompareAndSwap(h, nil) {
		h.run()
	}
}

func (s *treeScenario) AppendEvent(ctx context.Context, id string, request registry.ProcessEventAppendRequest, fence *registry.Fence) (registry.ProcessEventAppendResult, error) {
	s.intercept(request)
	return s.Registry.AppendEvent(ctx, id, request, fence)
}

func isRegistration(o registry.Operation) bool {
	_, ok := o.(operation.RegisterProcess)
	return ok
}

func (s *treeScenario) Batch(ctx context.Context, operations []registry.Operation) ([]registry.OperationAnswer, error) {
	if first, ok := operations[0].(operation.AppendEvent); ok && first.Request.Replay != nil {
		s.intercept(first.Request)
	}
	if slices.ContainsFunc(operations, isRegistration) {
		s.batches.Add(1)
	}
	answers, err := s.Registry.Batch(ctx, operations)
	if s.loseResponse.CompareAndSwap(true, false) {
		return nil, errUnreachable
	}
	return answers, err
}

func (s *treeScenario) RenewProcessLease(ctx context.Context, lease registry.ProcessLease, ttlMs uint64) (registry.ProcessLease, error) {
	if s.cutOff.Load() == lease.FencingToken {
		return registry.ProcessLease{}, errUnreachable
	}
	return s.Registry.RenewProcessLease(ctx, lease, ttlMs)
}

// outlastLease holds up a write until another attempt owns the job.
func (s *treeScenario) outlastLease() {
	if lease, err := s.GetProcessLease(s.Context(), "job"); err == nil && lease != nil {
		s.cutOff.Store(lease.FencingToken)
	}
	time.Sleep(time.Minute)
}

func (s *treeScenario) AwaitEvent(ctx context.Context, id, eventType string, after uint64) (registry.ProcessEvent, error) {
	if s.deaf.Load() {
		return registry.ProcessEvent{}, errUnreachable
	}
	return s.Registry.AwaitEvent(ctx, id, eventType, after)
}

// task is the input of a child. It has the effect Name, spawns the tasks Below and waits for them, and
// after Took fails with Code or returns Name. A deploy repairs it.
type task struct {
	Name, Code string
	Took       time.Duration
	Below      []task
}

func (s script) spawn(ctx context.Context, t task, opts ...work.Option) *work.Future[string] {
	return work.Spawn[string](ctx, s.run, t.Name, "task", t, opts...)
}

func (s script) spawnAll(ctx context.Context, tasks ...task) (futures []*work.Future[string]) {
	for _, t := range tasks {
		futures = append(futures, s.spawn(ctx, t))
	}
	return futures
}

func (s *scenario) runTask(ctx context.Context, run *work.Run, t task) (string, error) {
	if run.Attempt() == 1 {
		s.note(t.Name)
	}
	if _, err := work.All(ctx, script{s, run}.spawnAll(ctx, t.Below...)...); err != nil {
		return "", err
	}
	if !sleepUnlessDone(ctx, t.Took) {
		return "", ctx.Err()
	}
	if t.Code != "" && !s.deployed.Load() {
		return "", work.Fail(t.Code, errors.New("503"))
	}
	return t.Name, nil
}

// playTree is play with a second worker for the children. The job starts when the test first blocks.
func playTree(t *testing.T, handler scenarioHandler, test func(s *treeScenario), opts ...work.Option) {
	synctest.Test(t, func(t *testing.T) {
		r := memory.New()
		s := &treeScenario{scenario: &scenario{T: t, r: r}, Registry: r}
		start := func(r work.Registry, setup func(*work.Worker)) (stop func()) {
			w := work.NewWorker(r, work.WithDrainTimeout(0), work.WithConcurrency(50), work.WithSweepInterval(time.Hour), work.WithLogger(slog.New(slog.NewTextHandler(s, nil))))
			setup(w)
			ctx, cancel := context.WithCancel(t.Context())
			stopped := make(chan error)
			go func() { stopped <- w.Run(ctx) }()
			return func() { cancel(); check(t, <-stopped) }
		}
		defer start(r, func(w *work.Worker) { work.Handle(w, "task", s.runTask) })()
		stop := start(s, s.setup(handler))
		defer func() { stop() }()
		s.restart = func() { stop(); stop = start(s, s.setup(handler)) }
		submit(t, r, "job", nil, append(opts, work.After(time.Millisecond))...)
		test(s)
	})
}

// children returns the records of the job's children by name.
func (s *treeScenario) children() map[string]registry.ProcessRecord {
	s.Helper()
	children := make(map[string]registry.ProcessRecord)
	page, err := s.ListProcesses(s.Context(), registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: "job"}, registry.PageRequest{Size: registry.MaxPageSize})
	check(s.T, err)
	for _, child := range page.Items {
		if _, twice := children[child.Parent.Name]; twice {
			s.Errorf("there are two children named %s", child.Parent.Name)
		}
		children[child.Parent.Name] = child
	}
	return children
}

// has checks the states of the children, after workers have had a moment to act.
func (s *treeScenario) has(states string) {
	s.Helper()
	time.Sleep(time.Second)
	var got []string
	for name, child := range s.children() {
		got = append(got, fmt.Sprint(name, ":", child.Status.State))
	}
	slices.Sort(got)
	if strings.Join(got, " ") != states {
		s.Errorf("the children are %q, want %q", got, states)
	}
}

// didInAnyOrder takes the effects in sorted order.
func (s *scenario) didInAnyOrder(effects string) {
	s.Helper()
	s.mu.Lock()
	slices.Sort(s.effects)
	s.mu.Unlock()
	s.did(effects)
}

func TestSpawn_ChildInheritsPriorityAndLabels(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		own := s.spawn(ctx, task{Name: "own"}, work.Priority(0), work.Label("tenant", "b"), work.Label("extra", "x"))
		return work.All(ctx, own, s.spawn(ctx, task{Name: "heir"}))
	}, func(s *treeScenario) {
		s.completes("[own heir]")
		for name, want := range map[string]string{"heir": "7 [{run 1} {tenant a}] 25", "own": "0 [{extra x} {run 1} {tenant b}] 25"} {
			if policy := s.children()[name].Policy; fmt.Sprint(policy.Priority, policy.Labels, policy.MaxFailures) != want {
				s.Errorf("%s has the policy %+v, want %s", name, policy, want)
			}
		}
	}, work.Priority(7), work.Label("tenant", "a"), work.Label("run", "1"), work.Attempts(2))
}

// Covers G15.
func TestSpawn_RejectsAStaleOwner(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		result, err := s.spawn(ctx, task{Name: fmt.Sprint("attempt", min(2, s.run.Attempt()))}, work.Detached()).Await(ctx)
		return result, errors.Join(err, s.nap(ctx)) // a finished parent would reject the child anyway
	}, func(s *treeScenario) {
		s.beforeWrite.Store(&hook{"work.start", s.outlastLease})
		time.Sleep(2 * time.Minute)
		s.has("attempt2:completed")
		s.completes("attempt2")
	})
}

// Covers G15.
func TestSpawn_ReplayFindsTheSameChildren(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		inner := s.spawn(work.Scope(ctx, "outer"), task{Name: "inner"})
		s.note(inner.JobID())
		last := s.spawn(ctx, task{Name: "last"})
		if s.run.Attempt() == 1 {
			return nil, errors.New("try again")
		}
		_, err := work.All(ctx, inner, last)
		return s.note(inner.JobID()), err
	}, func(s *treeScenario) {
		s.loseResponse.Store(true)
		s.completes("3")
		s.has("last:completed outer/inner:completed")
		s.ran(2, 1)
	})
}

func TestSpawn_ChildStartsWhileItsParentIsBusy(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		child := s.spawn(ctx, task{Name: "child"})
		time.Sleep(time.Second)
		s.note("busy")
		return child.Await(ctx)
	}, func(s *treeScenario) {
		s.completes("child")
		s.did("child busy")
	})
}

func TestSpawn_InvalidCallStartsNothing(t *testing.T) {
	for message, spawn := range map[string]func(context.Context, script){
		"leave out work.ID": func(ctx context.Context, s script) { s.spawn(ctx, task{Name: "b"}, work.ID("mine")) },
		"and work.CausedBy": func(ctx context.Context, s script) { s.spawn(ctx, task{Name: "b"}, work.CausedBy("job")) },
		"priority":          func(ctx context.Context, s script) { s.spawn(ctx, task{Name: "b"}, work.Priority(255)) },
		"cannot encode":     func(ctx context.Context, s script) { work.Spawn[any](ctx, s.run, "b", "task", func() {}) },
		"is used twice":     func(ctx context.Context, s script) { s.spawn(ctx, task{Name: "a"}) },
		"an empty name":     func(ctx context.Context, s script) { s.spawn(ctx, task{}) },
		"20000 children": func(ctx context.Context, s script) {
			for i := range registry.MaxChildren {
				s.spawn(ctx, task{Name: fmt.Sprint(i)})
			}
		},
	} {
		t.Run(message, func(t *testing.T) {
			if message == "20000 children" {
				slowtest.Mark(t)
			}
			playTree(t, func(ctx context.Context, s script) (any, error) {
				s.spawn(ctx, task{Name: "a"}, work.Detached())
				spawn(ctx, s)
				return "ignored", nil
			}, func(s *treeScenario) {
				s.fails(work.FailureInvalidStep, message)
				s.has("")
			})
		})
	}
}

func TestSpawn_LimitsTreeDepth(t *testing.T) {
	chain := func(levels int) (top task) {
		for top.Name = "leaf"; levels > 1; levels-- {
			top = task{Name: "level", Below: []task{top}}
		}
		return top
	}
	playTree(t, func(ctx context.Context, s script) (any, error) {
		_, tooDeep := s.spawn(work.Scope(ctx, "too deep"), chain(registry.MaxTreeDepth+1)).Await(ctx)
		if codeOf(tooDeep) != work.FailureInvalidStep || !strings.Contains(tooDeep.Error(), "32 levels") {
			return "no error at the limit", tooDeep
		}
		_, err := work.All(ctx, s.spawn(ctx, chain(registry.MaxTreeDepth)), s.spawn(work.Scope(ctx, "root"), chain(registry.MaxTreeDepth+1), work.Detached()))
		return nil, err
	}, func(s *treeScenario) {
		s.completes("<nil>")
		if leaves := s.note("leaf") - 1; leaves != 2 {
			s.Errorf("%d leaves ran, want all but the one that is too deep", leaves)
		}
	})
}

func TestSpawn_RejectsAChildOfAnotherKind(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		return work.Spawn[any](ctx, s.run, "child", fmt.Sprint("kind", s.run.Attempt()), nil).JobID(), s.nap(ctx)
	}, func(s *treeScenario) {
		s.fails(work.FailureStepChanged, "give the new child a new name")
		s.has("child:cancelled")
	}, work.Attempts(1))
}

// Covers G15.
func TestSpawn_FinishedParentCancelsAttachedChildren(t *testing.T) {
	for name, end := range map[string]func(*treeScenario){
		"completed": func(s *treeScenario) { s.signal("succeed", true) },
		"failed":    func(s *treeScenario) { s.signal("succeed", false) },
		"cancelled": func(s *treeScenario) { s.cancel() },
		"timeout":   func(*treeScenario) {},
	} {
		t.Run(name, func(t *testing.T) {
			playTree(t, func(ctx context.Context, s script) (any, error) {
				middle := s.spawn(ctx, task{Name: "middle", Below: []task{{Name: "leaf", Took: time.Hour}}})
				queued := s.spawn(ctx, task{Name: "queued"}, work.After(time.Hour))
				s.spawn(ctx, task{Name: "detached", Took: time.Hour}, work.Detached())
				decision := work.OnSignal[bool](ctx, s.run, "succeed")
				if _, err := work.Select(ctx, decision, middle, queued); err != nil {
					return nil, err
				}
				succeed, err := decision.Await(ctx)
				if err == nil && !succeed {
					err = work.Fail("declined", nil)
				}
				return nil, err
			}, func(s *treeScenario) {
				s.suspends()
				end(s)
				job, err := work.AwaitTree(s.Context(), s.r, "job")
				check(t, err)
				if *job.Descendants != (registry.TreeCounts{Cancelled: 3}) || job.State.String() != name && job.Code != name {
					s.Errorf("the job is %s (%s), with the descendants %+v", job.State, job.Code, job.Descendants)
				}
				s.has("detached:running middle:cancelled queued:cancelled")
			}, work.Timeout(time.Minute))
		})
	}
}

func TestChild_ResultSurvivesPruning(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		results, err := work.All(ctx, s.spawn(ctx, task{Name: "attached"}), s.spawn(ctx, task{Name: "detached"}, work.Detached()))
		unread := s.spawn(ctx, task{Name: "unread"}, work.Detached())
		if err = errors.Join(err, s.nap(ctx)); err != nil {
			return nil, err
		}
		_, err = unread.Await(ctx)
		return append(results, codeOf(err)), nil
	}, func(s *treeScenario) {
		s.suspends()
		if history := string(s.history()); strings.Contains(history, `"value":"attached"`) || !strings.Contains(history, `"value":"detached"`) {
			s.Errorf("the journal should have only the result of the detached child: %s", history)
		}
		report, err := s.PruneProcesses(s.Context(), 1<<62, registry.ProcessListFilter{})
		if err != nil || report != (registry.ProcessPruneReport{SparedJobs: 2}) {
			s.Errorf("the prune reports %+v, %v", report, err)
		}
		pruneEvenIfNeeded(s.T, s.Registry, registry.ProcessListFilter{})
		s.has("attached:completed")
		s.completes("[attached detached child_deleted]")
	})
}

func TestChild_UndecodableResultIsNotItsFailure(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		if s.deployed.Load() {
			return work.All(ctx, s.spawn(ctx, task{Name: "text"}))
		}
		if _, err := work.Settle(ctx, work.Spawn[int](ctx, s.run, "text", "task", task{Name: "text"})).Await(ctx); err != nil {
			return "fallback", s.do(ctx, "fallback", nil)
		}
		return nil, nil
	}, func(s *treeScenario) {
		s.fails(work.FailureStepChanged, `cannot decode the recorded result of step "text" into int`)
		check(t, s.resume(registry.Continuation{}))
		s.completes("[text]")
		s.did("text")
	}, work.Attempts(2))
}

func TestChild_ContinuedWhileItsFailureIsReadIsAwaitedAgain(t *testing.T) {
	for name, await := range map[string]func(context.Context, script, *work.Future[string]) (any, error){
		"Await": func(ctx context.Context, _ script, f *work.Future[string]) (any, error) { return f.Await(ctx) },
		"All": func(ctx context.Context, _ script, f *work.Future[string]) (any, error) {
			results, err := work.All(ctx, f)
			return strings.Join(results, ""), err
		},
		"AwaitChild": func(ctx context.Context, s script, f *work.Future[string]) (any, error) {
			_ = s.nap(ctx)
			return work.AwaitChild[string](ctx, s.run, f.JobID())
		},
	} {
		t.Run(name, func(t *testing.T) {
			playTree(t, func(ctx context.Context, s script) (any, error) {
				return await(ctx, s, s.spawn(ctx, task{Name: "child", Code: "down", Took: time.Second}))
			}, func(s *treeScenario) {
				key := map[bool]string{true: "work.await", false: "work.outcome:child"}[name == "AwaitChild"]
				s.beforeWrite.Store(&hook{key, func() {
					s.deployed.Store(true)
					if _, err := s.ContinueProcess(s.Context(), s.children()["child"].ID, registry.Continuation{}); err != nil {
						s.Error(err)
					}
				}})
				s.completes("child")
				if runs := s.record().Runs; runs.Failures > 0 {
					s.Errorf("an attempt failed: %+v", runs.LastFailure)
				}
			})
		})
	}
}

func TestSpawn_WarnsOfADetachedChildThatDoesNotStart(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		work.Spawn[any](ctx, s.run, "attached", "unserved", nil)
		work.Spawn[any](ctx, s.run, "mail", "unserved", nil, work.Detached())
		return "done", nil
	}, func(s *scenario) {
		s.completes("done")
		s.warns("child 'mail' did not start")
		s.logs("child 'mail' did not start", 1)
	})
}
