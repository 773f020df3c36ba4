package work_test

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// effects records what handlers have done, in order.
type effects struct {
	mu   sync.Mutex
	list []string
}

func (e *effects) add(parts ...any) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.list = append(e.list, fmt.Sprint(parts...))
}

func (e *effects) all() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.list)
}

func (e *effects) must(t *testing.T, want string) {
	t.Helper()
	if got := strings.Join(e.all(), " "); got != want {
		t.Errorf("the effects are %q, want %q", got, want)
	}
}

// echo registers a handler that records its input, takes a while and returns the input.
func (e *effects) echo(takes time.Duration) func(*work.Worker) {
	return func(w *work.Worker) {
		work.Handle(w, "echo", func(ctx context.Context, _ *work.Run, in string) (string, error) {
			e.add(in)
			sleepUnlessDone(ctx, takes)
			return in, nil
		})
	}
}

// submitEcho submits a job, and checks whether it was a duplicate.
func submitEcho(t *testing.T, r work.Registry, input string, duplicate bool, opts ...work.Option) work.Job {
	t.Helper()
	job, err := work.Submit(t.Context(), r, "echo", input, opts...)
	check(t, err)
	if job.Duplicate != duplicate {
		t.Errorf("%s became %s with Duplicate %v", input, job.ID, job.Duplicate)
	}
	return job
}

// Covers G16.
func TestUniqueKey_MergesSubmissionsUntilTheJobFinishes(t *testing.T) {
	var ran effects
	worktest.Run(t, ran.echo(time.Minute), func(t *testing.T, r work.Registry) {
		first := submitEcho(t, r, "a", false, work.Unique("k"))
		time.Sleep(time.Second)
		mustResult(t, r, submitEcho(t, r, "b", true, work.Unique("k"), work.ID("b")).ID, "a")
		if repeat := submitEcho(t, r, "b", true, work.Unique("k"), work.ID("b")); repeat.ID != first.ID {
			t.Errorf("a repeat returned %s, want %s", repeat.ID, first.ID)
		}
		if _, err := work.Status(t.Context(), r, "b"); !errors.Is(err, registry.ErrNotFound) || !strings.Contains(err.Error(), first.ID) {
			t.Errorf("the status of a merged ID: %v", err)
		}
		if _, err := work.Submit(t.Context(), r, "echo", "other", work.Unique("k"), work.ID("b")); !errors.Is(err, registry.ErrAlreadyExists) || !strings.Contains(err.Error(), first.ID) {
			t.Errorf("another input under a merged ID: %v", err)
		}
		mustResult(t, r, submitEcho(t, r, "c", false, work.Unique("k")).ID, "c")
	})
	ran.must(t, "a c")
}

// Covers G16.
func TestUniqueKey_ChangeDuringTheRunGetsANewJob(t *testing.T) {
	var ran effects
	worktest.Run(t, ran.echo(time.Minute), func(t *testing.T, r work.Registry) {
		keys := []work.Option{work.UniqueUntilStarted("k"), work.Serial("k")}
		first := submitEcho(t, r, "a", false, keys...)
		time.Sleep(time.Second)
		submitEcho(t, r, "b", false, keys...)
		time.Sleep(time.Second)
		second, err := work.Status(t.Context(), r, submitEcho(t, r, "c", true, keys...).ID)
		check(t, err)
		if second.SerialWait == nil || second.SerialWait.Ahead != first.ID {
			t.Errorf("the second job waits for %+v, want %s", second.SerialWait, first.ID)
		}
		mustResult(t, r, second.ID, "b")
	})
	ran.must(t, "a b")
}

func TestDebounce_RunsTheLatestInputWithinItsLongestWait(t *testing.T) {
	for _, c := range []struct {
		name        string
		submissions int
		opts        []work.Option
		startsAfter time.Duration
		ran         string
	}{
		{"a burst", 3, nil, 140 * time.Second, "2"},
		{"the default longest wait", 17, nil, 10 * time.Minute, "14 16"},
		{"a longest wait of its own", 4, []work.Option{work.DebounceMaxWait(100 * time.Second)}, 100 * time.Second, "2 3"},
		{"a longer delay", 2, []work.Option{work.After(15 * time.Minute)}, 15 * time.Minute, "1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var ran effects
			worktest.Run(t, ran.echo(0), func(t *testing.T, r work.Registry) {
				var ids []string
				for i := range c.submissions {
					job, err := work.Submit(t.Context(), r, "echo", fmt.Sprint(i), append(c.opts, work.Debounce("k", time.Minute))...)
					check(t, err)
					ids = append(ids, job.ID)
					time.Sleep(40*time.Second + 100*time.Millisecond)
				}
				mustResult(t, r, ids[len(ids)-1], fmt.Sprint(c.submissions-1))
				first, err := work.Status(t.Context(), r, ids[0])
				if waited := first.StartedAt.Sub(first.SubmittedAt); err != nil || waited.Round(2*time.Second) != c.startsAfter {
					t.Errorf("the first job started after %v, want %v: %v", waited, c.startsAfter, err)
				}
			})
			ran.must(t, c.ran)
		})
	}
}

func TestRetention_ForgetsMergedIDsWithTheirJob(t *testing.T) {
	var ran effects
	worktest.Run(t, ran.echo(0), func(t *testing.T, r work.Registry) {
		check(t, r.(registry.Pruning).SetRetention(t.Context(), registry.RetentionRule{CompletedMs: 60_000}))
		submitEcho(t, r, "a", false, work.Debounce("k", time.Second))
		job := submitEcho(t, r, "b", true, work.Debounce("k", time.Second), work.ID("b"))
		mustResult(t, r, job.ID, "b")
		for ctx, err := aDay(t), error(nil); !errors.Is(err, registry.ErrNotFound) && sleepUnlessDone(ctx, time.Minute); {
			_, err = work.Status(t.Context(), r, job.ID)
		}
		mustResult(t, r, submitEcho(t, r, "b", false, work.Debounce("k", time.Second), work.ID("b")).ID, "b")
	})
	ran.must(t, "b b")
}

// Covers G16.
func TestSerialKey_KeepsOrderThroughRetriesAndWaits(t *testing.T) {
	var ran effects
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "turn", func(ctx context.Context, run *work.Run, n int) (int, error) {
			if run.Attempt() == 1 {
				ran.add("begin", n)
				return 0, errors.New("try again")
			}
			if _, err := work.Timer(ctx, run, "think", time.Minute).Await(ctx); err != nil {
				return 0, err
			}
			ran.add("end", n)
			if n == 1 {
				return 0, work.Fail("bad", nil)
			}
			return n, nil
		})
	}, func(t *testing.T, r work.Registry) {
		for n := range 3 {
			submit(t, r, "turn", n, work.ID(fmt.Sprint("turn-", n)), work.Serial("chat"), work.Priority(uint8(n)))
		}
		mustResult(t, r, "turn-2", 2)
	})
	ran.must(t, "begin0 end0 begin1 end1 begin2 end2")
}

func TestKeys_InvalidCombinationsAreRejected(t *testing.T) {
	r := memory.New()
	for want, opts := range map[string][]work.Option{
		`only one serial key, and this one already has "a"`: {work.Serial("a"), work.Serial("b")},
		"only one unique key":                               {work.Unique("a"), work.UniqueUntilStarted("b")},
		"only one debounce key":                             {work.DebounceMaxWait(time.Hour), work.Debounce("a", time.Second), work.Debounce("b", time.Second)},
		"needs work.Debounce":                               {work.DebounceMaxWait(time.Hour)},
	} {
		if _, err := work.Submit(t.Context(), r, "echo", "", opts...); !errors.Is(err, registry.ErrInvalidArgument) || !strings.Contains(err.Error(), want) {
			t.Errorf("Submit returned %v, want %q", err, want)
		}
	}
	w := work.NewWorker(r, work.WithLogger(slog.New(slog.DiscardHandler)))
	new(effects).echo(0)(w)
	work.Schedule(w, "tick", "@hourly", "echo", "", work.Unique("k"))
	stopped, stop := context.WithCancel(t.Context())
	stop()
	if err := w.Run(stopped); err == nil || !strings.Contains(err.Error(), "set Overlap") {
		t.Errorf("a worker with a unique schedule returned %v", err)
	}
}

func TestSerialKey_BulkCancelStartsNoJob(t *testing.T) {
	var ran effects
	worktest.Run(t, ran.echo(0), func(t *testing.T, r work.Registry) {
		submitEcho(t, r, "0", false, work.ID("turn-0"), work.Serial("k"), work.After(time.Hour))
		for n := 1; n < 9; n++ {
			submitEcho(t, r, fmt.Sprint(n), false, work.ID(fmt.Sprint("turn-", n)), work.Serial("k"))
		}
		_, err := r.(registry.Bulks).StartBulk(t.Context(), registry.BulkSpec{Action: registry.BulkCancel, Filter: registry.ProcessListFilter{Kind: "echo"}, OverMs: 60_000})
		check(t, err)
		mustResult(t, r, submitEcho(t, r, "later", false, work.Serial("k")).ID, "later")
	})
	ran.must(t, "later")
}

// jittery delays each registration by a hash of its input, so that concurrent ones arrive out of order.
type jittery struct{ work.Registry }

func (j jittery) RegisterProcess(ctx context.Context, r registry.ProcessRegistration) (registry.ProcessRecord, error) {
	time.Sleep(time.Duration(crc32.ChecksumIEEE(r.Input.Metadata)) % time.Second)
	return j.Registry.RegisterProcess(ctx, r)
}

func TestSubmitAll_KeepsTheOrderOfEachKey(t *testing.T) {
	const count = 40
	var ran effects
	worktest.Run(t, ran.echo(time.Second), func(t *testing.T, r work.Registry) {
		var all []work.Submission
		var want []string
		for i := range count {
			want = append(want, fmt.Sprint("s", i))
			all = append(all, work.Submission{Kind: "echo", Input: want[i], Options: []work.Option{work.Serial("k")}},
				work.Submission{Kind: "echo", Input: fmt.Sprint("d", i), Options: []work.Option{work.Debounce("k", 5*time.Minute)}},
				work.Submission{Kind: "none", Input: i, Options: []work.Option{work.Unique("k")}})
		}
		jobs, err := work.SubmitAll(t.Context(), jittery{r}, all)
		check(t, err)
		if unique := jobs[len(jobs)-1]; string(unique.Input) != "0" {
			t.Errorf("the unique job has the input %s", unique.Input)
		}
		mustResult(t, r, jobs[1].ID, fmt.Sprint("d", count-1))
		ran.must(t, strings.Join(want, " ")+fmt.Sprint(" d", count-1))
	})
}

func TestKeys_JobThatWouldAwaitItselfFails(t *testing.T) {
	spawn := func(opts ...work.Option) func(context.Context, *work.Run, work.Registry) error {
		return func(ctx context.Context, run *work.Run, _ work.Registry) error {
			_, err := work.Spawn[string](ctx, run, "child", "echo", "child", opts...).Await(ctx)
			return err
		}
	}
	for _, c := range []struct {
		name string
		run  func(context.Context, *work.Run, work.Registry) error
		// code is empty if the job completes. The child has run if ran is set.
		code, ran string
	}{
		{"its own key", spawn(work.Serial("k")), work.FailureInvalidStep, ""},
		{"a unique child", spawn(work.Unique("k")), work.FailureInvalidStep, ""},
		{"a debounced child", spawn(work.Debounce("k", time.Second)), work.FailureInvalidStep, ""},
		{"another key", spawn(work.Serial("other")), "", "child"},
		{"a detached child", spawn(work.Serial("k"), work.Detached()), work.FailureCannotWait, "child"},
		{"a detached child that it does not await", func(ctx context.Context, run *work.Run, _ work.Registry) error {
			work.Spawn[string](ctx, run, "child", "echo", "child", work.Serial("k"), work.Detached())
			return nil
		}, "", "child"},
		{"a submitted job", func(ctx context.Context, run *work.Run, r work.Registry) error {
			job, err := work.Submit(ctx, r, "echo", "child", work.Serial("k"), work.ID("child"))
			if err == nil {
				_, err = work.AwaitChild[string](ctx, run, job.ID)
			}
			return err
		}, work.FailureCannotWait, "child"},
	} {
		// The key is held by the job itself, or by its parent.
		for _, root := range []string{"job", "parent"} {
			t.Run(c.name+" below "+root, func(t *testing.T) {
				var ran effects
				var registry work.Registry
				worktest.Run(t, func(w *work.Worker) {
					ran.echo(0)(w)
					work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (int, error) { return 1, c.run(ctx, run, registry) })
					work.Handle(w, "parent", func(ctx context.Context, run *work.Run, _ any) (int, error) {
						return work.Spawn[int](ctx, run, "job", "job", nil).Await(ctx)
					})
				}, func(t *testing.T, r work.Registry) {
					registry = r
					submit(t, r, root, nil, work.Serial("k"))
					if c.code == "" {
						mustResult(t, r, root, 1)
					} else {
						mustFail(t, r, root, c.code)
					}
					time.Sleep(time.Second)
					ran.must(t, c.ran)
				})
			})
		}
	}
}

func TestSerialKey_ContinuedParentKeepsTheOrderOfItsChildren(t *testing.T) {
	var ran effects
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "child", func(ctx context.Context, _ *work.Run, n int) (int, error) {
			if len(ran.all()) == 0 {
				<-ctx.Done()
				return 0, ctx.Err()
			}
			ran.add(n)
			return n, nil
		})
		work.Handle(w, "parent", func(ctx context.Context, run *work.Run, _ any) (int, error) {
			var children []*work.Future[int]
			for n := range 3 {
				// The second one times out in the queue, and the others are canceled with the parent.
				children = append(children, work.Spawn[int](ctx, run, fmt.Sprint(n), "child", n, work.Serial("k"), work.Timeout(time.Duration(1+(n+1)%2)*time.Minute)))
			}
			_, err := work.All(ctx, children...)
			return 1, err
		})
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "parent", nil)
		mustFail(t, r, "parent", registry.FailureTimeout)
		_, err := work.AwaitTree(aDay(t), r, "parent")
		check(t, err)
		ran.add("continued")
		_, err = r.(registry.Lives).ContinueProcess(t.Context(), "parent", registry.Continuation{})
		check(t, err)
		mustResult(t, r, "parent", 1)
	})
	ran.must(t, "continued 0 1 2")
}

// Two transfers go in opposite directions, with a serial key for each account.
func TestSerial_CycleFailsOnlyTheChild(t *testing.T) {
	t.Run("plain", func(t *testing.T) { testSerialCycle(t) })
	t.Run("compensating", func(t *testing.T) { testSerialCycle(t, work.Compensating()) })
}

func testSerialCycle(t *testing.T, opts ...work.Option) {
	var ran effects
	worktest.Run(t, func(w *work.Worker) {
		ran.echo(0)(w)
		work.Handle(w, "transfer", func(ctx context.Context, run *work.Run, to string) (string, error) {
			if _, err := work.OnSignal[any](ctx, run, "spawn").Await(ctx); err != nil {
				return "", err
			}
			credit := work.Spawn[string](ctx, run, "credit", "echo", "credit-"+to, append([]work.Option{work.Serial(to)}, opts...)...)
			if _, err := work.OnSignal[any](ctx, run, "read").Await(ctx); err != nil {
				return "", err
			}
			result, err := credit.Await(ctx)
			if failed, ok := errors.AsType[*work.StepError](err); ok {
				return work.Spawn[string](ctx, run, "undo", "echo", failed.Code).Await(ctx)
			}
			return result, err
		})
	}, func(t *testing.T, r work.Registry) {
		signalBoth := func(name string) {
			for _, id := range []string{"ab", "ba"} {
				check(t, work.Signal(t.Context(), r, id, name, nil))
				time.Sleep(time.Second)
			}
		}
		for _, id := range []string{"ab", "ba"} {
			_, err := work.Submit(t.Context(), r, "transfer", id[1:], work.ID(id), work.Serial(id[:1]))
			check(t, err)
		}
		signalBoth("spawn")
		failed, err := r.ListProcesses(t.Context(), registry.ProcessListFilter{Status: registry.StatusFailed, CausedBy: "ba"}, registry.PageRequest{})
		if err != nil || len(failed.Items) != 1 {
			t.Fatalf("the later transfer has %d failed children: %v", len(failed.Items), err)
		}
		continued, err := r.(registry.Lives).ContinueProcess(t.Context(), failed.Items[0].ID, registry.Continuation{})
		if err != nil || continued.Status.State != registry.StateFailed {
			t.Fatalf("a child that was continued into the cycle is %v: %v", continued.Status.State, err)
		}
		signalBoth("read")
		mustResult(t, r, "ba", registry.FailureSerialDeadlock)
		mustResult(t, r, "ab", "credit-b")
		ran.must(t, "serial_deadlock credit-b")
	})
}
