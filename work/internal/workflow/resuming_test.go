package workflow_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// keeper is a worker with one slot, whose workflow has a turn for each word that it is sent.
type keeper struct {
	*fixture
	// extra runs after the word "x".
	extra program
	stop  func()
	// starts and exits count those of the workflow's function in this worker.
	starts, exits atomic.Int32
	unblock       chan struct{}
}

// startKeeper returns once the worker keeps the workflow, which has got "1" and "2" and has started twice.
func (x *fixture) startKeeper(extra program, opts ...work.WorkerOption) *keeper {
	k := &keeper{fixture: x, extra: extra, unblock: make(chan struct{})}
	k.stop = x.startWorker(func(w *work.Worker) {
		work.HandleWorkflow(w, "job", x.handler(k.loop), work.KeepInMemory())
		work.HandleWorkflow(w, "child", x.handler(childProgram))
		work.Handle(w, "blocker", func(context.Context, *work.Run, any) (any, error) { return <-k.unblock, nil })
	}, append(opts, work.WithConcurrency(1))...)
	x.submit()
	x.send("1", "2")
	return k
}

func (k *keeper) loop(ctx context.Context, f *flow) error {
	k.starts.Add(1)
	defer k.exits.Add(1)
	out, logger, setting := work.Stream(ctx, f.run, "out"), work.Logger(ctx, f.run), f.repaired.Load()
	end := work.OnSignal[string](ctx, f.run, "end")
	for turn := 0; ; turn++ {
		ctx := work.Scope(ctx, fmt.Sprint("turn ", turn))
		next := work.OnSignal[string](ctx, f.run, "word")
		if first, err := work.Select(ctx, next, end); err != nil || first == end {
			return err
		}
		word, err := next.Await(ctx)
		switch word {
		case "x":
			err = k.extra(ctx, f)
		case "setting":
			word = fmt.Sprint(setting)
		}
		if err != nil {
			return err
		}
		fmt.Fprint(out, word)
		logger.Info("heard")
		f.note(word)
		if err := f.step(ctx, word, works); err != nil {
			return err
		}
	}
}

// send lets the job become suspended before and after each word.
func (x *fixture) send(words ...string) {
	x.awaitSuspension()
	for _, word := range words {
		x.signal("word", word)
		x.awaitSuspension()
	}
}

// elsewhere leaves the job to another worker for a while.
func (k *keeper) elsewhere(action func(), opts ...work.HandlerOption) {
	k.must(errOf(work.Submit(k.Context(), k.r, "blocker", nil)))
	synctest.Wait()
	other := &keeper{fixture: k.fixture, extra: k.extra}
	stop := k.startWorker(func(w *work.Worker) { work.HandleWorkflow(w, "job", k.handler(other.loop), opts...) }, work.WithDrainTimeout(0))
	action()
	stop()
	k.unblock <- struct{}{}
}

func (k *keeper) holds(workflows int) {
	k.Helper()
	synctest.Wait()
	k.equal("the workflows in memory", k.starts.Load()-k.exits.Load(), fmt.Sprint(workflows))
}

// ends checks the result, and how often the function has run from the top since startKeeper.
func (k *keeper) ends(result string, replays, failures int) {
	k.Helper()
	k.signal("end", "")
	k.completes(result)
	k.holds(0)
	k.equal("the replays", k.starts.Load()-2, fmt.Sprint(replays))
	k.equal("the failures", k.status().Runs.Failures, fmt.Sprint(failures))
}

func TestKeepInMemory_Resumes(t *testing.T) {
	for name, extra := range map[string]program{
		"timer":   sleep("t", 3*time.Second),
		"timeout": orElse(within("t", 3*time.Second, receive("never")), sequence()),
		"backoff": step("flaky", failsFirst("flaky", errors.New("down")), work.StepBackoff(20*time.Second, 20*time.Second)),
		"child":   orElse(spawn("child", "down"), sequence()), // which needs the only slot
	} {
		inBubble(t, name, func(x *fixture) {
			k := x.startKeeper(extra)
			x.send("x")
			k.ends("1 2 x", 0, 0)
		})
	}
	inBubble(t, "question_asked_again", func(x *fixture) {
		k := x.startKeeper(func(ctx context.Context, f *flow) error {
			return f.take(ctx, work.Question[string](ctx, f.run, "q", time.Hour, func(context.Context, uint64) error { return nil }))
		})
		x.send("x")
		x.answer(1)
		x.answer("yes")
		k.ends("1 2 yes x", 0, 0)
	})
	inBubble(t, "turns_of_a_newer_worker", func(x *fixture) {
		k := x.startKeeper(nil)
		k.elsewhere(func() { x.send("3", "4") }, work.HandlerVersion(2))
		x.send("5")
		k.ends("1 2 3 4 5", 0, 0)
		x.hasRun("1 2 3 4 5")
		x.equal("the stream", x.streamed("out"), "12345")
		x.equal("the log lines", strings.Count(x.streamed("log"), "heard"), "5")
		x.equal("the warnings", x.warnings(), "[]")
	})
	inBubble(t, "pending_result", func(x *fixture) {
		k := x.startKeeper(step("slow", func(ctx context.Context, f *flow) error {
			if f.runsOf("slow") == 1 {
				return errors.New("down")
			}
			<-ctx.Done() // its worker shuts down
			return nil
		}, work.StepBackoff(20*time.Second, 20*time.Second)))
		x.send("x")
		k.elsewhere(func() { x.await("the retry", func(work.Job) bool { return x.runsOf("slow") == 2 }) })
		k.ends("1 2 x", 0, 0)
		x.hasRun("1 2 slow slow x")
	})
	inBubble(t, "goroutine_of_an_earlier_step", func(x *fixture) {
		writesLate := func(ctx context.Context, f *flow) error {
			time.AfterFunc(2*time.Second, func() { x.contains(errOf(fmt.Fprint(work.Stream(ctx, f.run, "out"), "late")), "already returned") })
			return nil
		}
		k := x.startKeeper(sequence(step("a", writesLate), sleep("t", time.Second), step("b", takes(5*time.Second))))
		x.send("x")
		k.ends("1 2 x", 0, 0)
	})
	inBubble(t, "child_continued_meanwhile", func(x *fixture) {
		k := x.startKeeper(func(ctx context.Context, f *flow) error {
			child := work.Spawn[string](ctx, f.run, "c", "child", "down")
			return errOf(work.Settle(ctx, child, work.OnSignal[string](ctx, f.run, "go")).Await(ctx))
		})
		x.send("x")
		time.Sleep(5 * time.Second) // the parent sees the failure, but cannot take it yet
		x.repaired.Store(true)
		x.must(errOf(x.r.ContinueProcess(x.Context(), x.entries(journal.KindSpawn)[0].Child, registry.Continuation{})))
		x.signal("go", "")
		k.ends("1 2 x", 0, 0)
	})
	inBubble(t, "failure_elsewhere", func(x *fixture) {
		k := x.startKeeper(bug(errors.New("bug")))
		k.elsewhere(func() {
			x.signal("word", "x")
			x.failsAttempt(work.FailureHandler)
			x.repaired.Store(true)
		})
		k.ends("1 2 x", 0, 1)
	})
}

func TestKeepInMemory_ReplaysAnotherJournal(t *testing.T) {
	for name, replace := range map[string]func(x *fixture){
		"continue": func(x *fixture) {
			x.forceCancel()
			x.must(x.continueJob(registry.Continuation{From: "turn 0"}))
		},
		"restart": func(x *fixture) {
			x.forceCancel()
			x.must(x.continueJob(registry.Continuation{Restart: true}))
		},
		"resubmit": func(x *fixture) {
			x.forceCancel()
			x.must(errOf(x.r.PruneTerminalProcesses(x.Context(), math.MaxInt64)))
			x.submit()
		},
		"continue_as_new": func(x *fixture) { x.send("x") },
	} {
		inBubble(t, name, func(x *fixture) {
			k := x.startKeeper(func(ctx context.Context, f *flow) error { return work.ContinueAsNew(ctx, f.run, "") })
			k.elsewhere(func() {
				replace(x)
				x.send("6", "7", "8") // which makes it the longer one
			})
			k.ends("6 7 8", 1, 0)
		})
	}
}

func TestKeepInMemory_Replays(t *testing.T) {
	inBubble(t, "other_retry_policy", func(x *fixture) {
		k := x.startKeeper(nil)
		job, err := x.r.GetProcess(x.Context(), x.id)
		x.must(err)
		job.Policy.MaxFailures++
		x.update(registry.ProcessUpdate{Policy: &job.Policy})
		k.ends("1 2", 1, 0)
	})
	for name, replays := range map[string]int{"strict": 1, "lenient": 2} {
		inBubble(t, "catching_up_diverges/"+name, func(x *fixture) {
			k := x.startKeeper(nil)
			if name == "lenient" {
				x.update(registry.ProcessUpdate{Lenient: true})
			}
			x.send("3")
			x.repaired.Store(true)
			k.elsewhere(func() { x.send("setting") })
			k.ends("1 2 3 true", replays, 0)
			x.hasLogged("differs from its journal")
			x.equal("the last failure", x.status().Runs.LastFailure, "<nil>")
			x.equal("the warnings", x.warnings(), "[]")
		})
	}
	inBubble(t, "context_canceled_meanwhile", func(x *fixture) {
		k := x.startKeeper(func(ctx context.Context, f *flow) error {
			ctx, cancel := context.WithCancel(ctx)
			defer time.AfterFunc(5*time.Second, cancel).Stop()
			return sleep("t", 10*time.Second)(ctx, f)
		})
		x.send("x")
		k.ends("1 2 x", 1, 0)
	})
	inBubble(t, "failed_attempt", func(x *fixture) {
		k := x.startKeeper(bug(errors.New("bug")))
		x.signal("word", "x")
		x.failsAttempt(work.FailureHandler)
		x.repaired.Store(true)
		k.ends("1 2 x", 1, 1)
	})
	inBubble(t, "repair", func(x *fixture) {
		k := x.startKeeper(step("pay", down))
		x.signal("word", "x")
		x.fails("down")
		x.repaired.Store(true)
		x.must(x.continueJob(registry.Continuation{}))
		x.send("3")
		k.ends("1 2 x 3", 2, 0) // one is the rehearsal
		x.hasRun("1 2 3 pay pay x")
	})
}

func TestKeepInMemory_Closes(t *testing.T) {
	hangs := func(context.Context, *flow) error {
		time.Sleep(20 * time.Second)
		return nil
	}
	rejects := work.WithMiddleware(func(ctx context.Context, run *work.Run, next func(context.Context) error) error {
		if run.Attempt() > 3 {
			return work.Snooze(time.Hour)
		}
		return next(ctx)
	})
	losesLease := work.WithMiddleware(func(ctx context.Context, run *work.Run, next func(context.Context) error) error {
		err := next(ctx)
		if run.Attempt() > 3 {
			return run.Lease().ReleaseForRetry(ctx, registry.Retry{NotBefore: registry.Moment{AfterMs: 3600_000}})
		}
		return err
	})
	wake := func(k *keeper) { k.signal("other", "") }
	for name, tc := range map[string]struct {
		action  func(k *keeper)
		options []work.WorkerOption
	}{
		"idle":               {action: func(*keeper) { time.Sleep(10 * time.Second) }},
		"shutdown":           {action: func(k *keeper) { k.stop() }},
		"cancellation":       {action: (*keeper).cancel},
		"hung_step":          {action: func(k *keeper) { k.send("x") }},
		"middleware_rejects": {wake, []work.WorkerOption{rejects}},
		"lost_lease":         {wake, []work.WorkerOption{losesLease}},
	} {
		inBubble(t, name, func(x *fixture) {
			k := x.startKeeper(orElse(within("t", time.Second, step("hangs", hangs)), sequence()), tc.options...)
			time.Sleep(50 * time.Second)
			k.holds(1)
			tc.action(k)
			k.holds(0)
			time.Sleep(20 * time.Second) // for the hung step
		})
	}
	inBubble(t, "eviction", func(x *fixture) {
		k := x.startKeeper(nil, work.WithJournalCache(60<<10))
		k.holds(1)
		x.id = "other"
		x.submit()
		x.send("3", "4")
		k.holds(1)
		k.ends("3 4", 2, 0)
		x.id = "job"
		k.ends("1 2", 3, 0)
	})
	inBubble(t, "too_large", func(x *fixture) {
		k := x.startKeeper(nil, work.WithJournalCache(16<<10))
		k.holds(0)
		k.ends("1 2", 2, 0)
		x.hasLogged("too large to keep in memory")
	})
}

func TestKeepInMemory_FollowsTheCurrentAttempt(t *testing.T) {
	type key string
	inBubble(t, "run_and_context", func(x *fixture) {
		var runs []*work.Run
		check := func(ctx context.Context, f *flow) error {
			latest := runs[len(runs)-1]
			x.equal("the attempt", f.run.Attempt(), fmt.Sprint(len(runs)))
			x.equal("the same lease", f.run.Lease() == latest.Lease(), "true")
			x.equal("the value of middleware", ctx.Value(key("attempt")), fmt.Sprint(len(runs)))
			x.equal("the workflow's value", ctx.Value(key("own")), "own")
			return errors.Join(f.run.Progress(len(runs)), errOf(fmt.Fprint(work.Stream(ctx, f.run, "checks"), len(runs))))
		}
		k := x.startKeeper(func(ctx context.Context, f *flow) error {
			return sequence(check, sleep("t", time.Second), check, step("check", check))(context.WithValue(ctx, key("own"), "own"), f)
		}, work.WithMiddleware(func(ctx context.Context, run *work.Run, next func(context.Context) error) error {
			runs = append(runs, run)
			return next(context.WithValue(ctx, key("attempt"), run.Attempt()))
		}))
		x.send("x")
		k.ends("1 2 x", 0, 0)
		x.equal("the stream", x.streamed("checks"), "455")
		for i, run := range runs {
			x.equal("the attempt of middleware", run.Attempt(), fmt.Sprint(i+1))
		}
	})
}

// timerLoop is suspended for each of its calls, and counts how often they are made.
func timerLoop(count int, calls *atomic.Int32) program {
	return sequence(numbered(count, func(name string) program {
		return func(ctx context.Context, f *flow) error {
			calls.Add(1)
			return sleep(name, time.Second)(ctx, f)
		}
	})...)
}

func TestKeepInMemory_MakesEachCallOnceInEachWorker(t *testing.T) {
	for _, workers := range []int32{1, 3} {
		inBubble(t, fmt.Sprint(workers), func(x *fixture) {
			const count = 50 // so that no worker is idle for a minute
			var calls atomic.Int32
			for range workers {
				x.serve(timerLoop(count, &calls), work.KeepInMemory())
			}
			x.submit()
			x.completes("")
			if attempts := x.status().Runs.Attempts; attempts <= count || calls.Load() > workers*count+1 {
				x.Errorf("%d calls in %d attempts", calls.Load(), attempts)
			}
		})
	}
}

func TestReplayWarning(t *testing.T) {
	// Each attempt replays the 500 timers that nothing awaits.
	startTimers := func(ctx context.Context, f *flow) error {
		for i := range 500 {
			work.Timer(ctx, f.run, fmt.Sprint(i), week)
		}
		return nil
	}
	for waits, want := range map[int]string{19: "0", 22: "1"} {
		inBubble(t, fmt.Sprint(waits), func(x *fixture) {
			stop := x.start(sequence(startTimers, timerLoop(waits, new(atomic.Int32))))
			x.completes("")
			stop()
			x.equal("the warnings", strings.Count(fmt.Sprint(x.warnings()), "workflow_replays: "), want)
			x.equal("the log lines", strings.Count(string(x.log), "work.KeepInMemory()"), want)
		})
	}
}

func TestKeepInMemory_IsIgnoredInTests(t *testing.T) {
	var calls atomic.Int32
	worktest.Run(t, func(w *work.Worker) {
		work.HandleWorkflow(w, "job", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			return nil, timerLoop(3, &calls)(ctx, &flow{run: run})
		}, work.KeepInMemory())
	}, func(t *testing.T, r work.Registry) {
		job, err := work.Submit(t.Context(), r, "job", nil)
		err = errors.Join(err, errOf(work.Await[any](t.Context(), r, job.ID)))
		if err != nil || calls.Load() != 1+2+3+3+3 {
			t.Errorf("%d calls and the error %v, want four attempts from the top and a verification", calls.Load(), err)
		}
	})
}

func TestKeepInMemory_NeedsAWorkflow(t *testing.T) {
	inBubble(t, "plain_handler", func(x *fixture) {
		w := work.NewWorker(x.r)
		work.HandleWith(w, "job", x.handler(sequence()), work.KeepInMemory())
		x.contains(w.Run(x.Context()), "work.HandleWorkflow")
	})
}
