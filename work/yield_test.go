package work_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
)

// exhausted is a registry whose value store can fail, and whose state can be too full for children and progress.
type exhausted struct {
	faultyStore
	full atomic.Bool
	// rejects, if set, decides on every write to a journal.
	rejects func() bool
}

var errFull = registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: "state", Limit: new(uint64(1))}, "full")

func newExhausted() *exhausted { return &exhausted{faultyStore: faultyStore{Registry: memory.New()}} }

// worker returns a worker with one slot that it may lend, and a handler for the kind "small".
func (e *exhausted) worker() *work.Worker {
	w := work.NewWorker(e, work.WithConcurrency(1), work.WithMaxHung(1), work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, "small", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
	return w
}

func (e *exhausted) Batch(ctx context.Context, operations []registry.Operation) ([]registry.OperationAnswer, error) {
	for _, op := range operations {
		if _, spawns := op.(operation.RegisterProcess); spawns && e.full.Load() {
			return nil, errFull
		}
	}
	if e.rejects != nil && e.rejects() {
		return nil, errFull
	}
	return e.Registry.Batch(ctx, operations)
}

func (e *exhausted) AppendEvent(ctx context.Context, id string, request registry.ProcessEventAppendRequest, fence *registry.Fence) (registry.ProcessEventAppendResult, error) {
	if request.EventType == work.EventProgress && e.full.Load() || fence != nil && e.rejects != nil && e.rejects() {
		return registry.ProcessEventAppendResult{}, errFull
	}
	return e.Registry.AppendEvent(ctx, id, request, fence)
}

// TestYield_OnlyIfNoWorkIsRepeated gives the only slot to a job that needs room or the value store. If it
// cannot yield, it lends the slot.
func TestYield_OnlyIfNoWorkIsRepeated(t *testing.T) {
	type effect = func(context.Context) (string, error)
	type handler = func(ctx context.Context, run *work.Run, effect effect) error
	awaitChild := func(ctx context.Context, run *work.Run, input string) error {
		_, err := work.Spawn[any](ctx, run, "child", "small", input).Await(ctx)
		return err
	}
	spawnsFirst := func(ctx context.Context, run *work.Run, effect effect) error {
		work.Spawn[any](ctx, run, "child", "small", nil, work.Detached())
		_, err := work.Do(ctx, run, "step", effect)
		return err
	}
	for name, test := range map[string]struct {
		handler handler
		input   string
		options []work.Option
		yields  bool
	}{
		"a spawn":       {yields: true, handler: spawnsFirst},
		"a large input": {yields: true, handler: spawnsFirst, input: document},
		"at most once":  {handler: spawnsFirst, options: []work.Option{work.Once()}},
		"a handler that ignores the error": {yields: true, handler: func(ctx context.Context, run *work.Run, effect effect) error {
			_ = spawnsFirst(ctx, run, effect)
			return nil
		}},
		"a child's large input": {yields: true, handler: func(ctx context.Context, run *work.Run, effect effect) error {
			_, err := work.Do(ctx, run, "step", effect)
			return errors.Join(err, awaitChild(ctx, run, document))
		}},
		"beside a step": {handler: func(ctx context.Context, run *work.Run, effect effect) error {
			step := work.Go(ctx, run, func(ctx context.Context) (string, error) { return work.Do(ctx, run, "step", effect) })
			_, paused := work.Timer(ctx, run, "pause", time.Second).Await(ctx)
			err := awaitChild(ctx, run, "")
			_, failed := step.Await(ctx)
			return errors.Join(paused, err, failed)
		}},
		"a step's large result": {handler: func(ctx context.Context, run *work.Run, effect effect) error {
			_, err := work.Do(ctx, run, "step", func(ctx context.Context) (string, error) {
				_, err := effect(ctx)
				return document, err
			})
			return err
		}},
		"progress": {handler: func(ctx context.Context, run *work.Run, effect effect) error {
			_, err := effect(ctx)
			return errors.Join(err, run.Progress(1))
		}},
		"outside of any step": {handler: func(ctx context.Context, run *work.Run, effect effect) error {
			work.Spawn[any](ctx, run, "child", "small", nil, work.Detached())
			_, err := effect(ctx)
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newExhausted()
				submit(t, r, "job", test.input, test.options...)
				submit(t, r, "small", nil)
				r.full.Store(true)
				r.fault.Store(registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "down"))
				var effects atomic.Int64
				w := r.worker()
				work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ string) (bool, error) {
					return true, test.handler(ctx, run, func(context.Context) (string, error) {
						effects.Add(1)
						time.Sleep(5 * time.Second)
						return "", nil
					})
				})
				go w.Run(t.Context())
				time.Sleep(15 * time.Second)
				small, err := work.Status(t.Context(), r, "small")
				check(t, err)
				blocked, err := work.Status(t.Context(), r, "job")
				check(t, err)
				r.full.Store(false)
				r.fault.Store(nil)
				mustResult(t, r, "job", true)
				job, err := work.Status(t.Context(), r, "job")
				check(t, err)
				if yielded := blocked.Runs.Attempts > 1; yielded != test.yields {
					t.Errorf("it had %d attempts while it was blocked", blocked.Runs.Attempts)
				}
				if !small.State.Terminal() || effects.Load() != 1 || job.Runs.Failures > 0 {
					t.Errorf("the other job was %s; this one had %d effects and %d failures", small.State, effects.Load(), job.Runs.Failures)
				}
			})
		})
	}
}

func TestYield_BeforeTheAttemptTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newExhausted()
		submit(t, r, "job", nil, work.AttemptTimeout(time.Second), work.Attempts(1))
		w := r.worker()
		work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (bool, error) {
			r.full.Store(run.Attempt() == 1)
			_, err := work.Spawn[any](ctx, run, "child", "small", nil).Await(ctx)
			return true, err
		})
		go w.Run(t.Context())
		mustResult(t, r, "job", true)
	})
}

func TestYield_UploadsAnInputOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newExhausted()
		submit(t, r, "job", nil)
		r.full.Store(true)
		w := r.worker()
		work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (bool, error) {
			r.full.Store(run.Attempt() < 3)
			_, err := work.Spawn[any](ctx, run, "child", "small", document).Await(ctx)
			return true, err
		})
		go w.Run(t.Context())
		mustResult(t, r, "job", true)
		if uploads := r.uploads.Load(); uploads != 1 {
			t.Errorf("%d uploads", uploads)
		}
	})
}

func TestLending_IsBoundedAndKeepsTheConcurrency(t *testing.T) {
	for name, test := range map[string]struct {
		options []work.Option
		// locks makes the borrowers wait for the lender.
		locks   bool
		started int64
	}{
		"within the budget": {started: 5},
		"at most once":      {options: []work.Option{work.Once()}, started: 2},
		"a shared lock":     {locks: true, started: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newExhausted()
				for i := range 5 {
					submit(t, r, "job", nil, append(test.options, work.ID(fmt.Sprint(i)))...)
				}
				r.full.Store(true)
				var started, running atomic.Int64
				w, lock := r.worker(), make(chan bool, 1)
				work.Handle(w, "job", func(_ context.Context, run *work.Run, _ any) (int64, error) {
					started.Add(1)
					if test.locks {
						lock <- true
						defer func() { <-lock }()
					}
					err := run.Progress(1)
					atOnce := running.Add(1)
					defer running.Add(-1)
					time.Sleep(3 * time.Second)
					return atOnce, err
				})
				go w.Run(t.Context())
				time.Sleep(20 * time.Second)
				if started.Load() != test.started {
					t.Errorf("%d jobs have started, want %d", started.Load(), test.started)
				}
				r.full.Store(false)
				time.Sleep(2 * time.Second)
				submit(t, r, "job", nil) // for the claim that has been waiting
				for _, id := range []string{"0", "1", "2", "3", "4", "job"} {
					mustResult(t, r, id, int64(1))
				}
			})
		})
	}
}

func TestLending_OnlyIfAllowedAndIdle(t *testing.T) {
	type options = []work.WorkerOption
	reports := func(_ context.Context, run *work.Run, _ any) (any, error) { return nil, run.Progress(1) }
	returns := func(context.Context, *work.Run, any) (any, error) { return document, nil }
	works := func(ctx context.Context, run *work.Run, _ any) (any, error) {
		go run.Progress(1)
		<-ctx.Done()
		return nil, nil
	}
	for name, test := range map[string]struct {
		options options
		handler func(context.Context, *work.Run, any) (any, error)
		started int64
	}{
		"default":                    {nil, reports, 3},
		"progress in the background": {nil, works, 2},
		"one slot":                   {options{work.WithConcurrency(1)}, reports, 1},
		"no prefetching":             {options{work.WithoutPrefetch()}, returns, 2},
		"no hung handlers":           {options{work.WithMaxHung(0)}, reports, 2},
		"no hung handlers, returned": {options{work.WithMaxHung(0)}, returns, 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newExhausted()
				for i := range 3 {
					submit(t, r, "job", nil, work.ID(fmt.Sprint(i)))
				}
				r.full.Store(true)
				r.fault.Store(registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "down"))
				w := work.NewWorker(r, append(options{work.WithConcurrency(2), work.WithLogger(slog.New(slog.DiscardHandler))}, test.options...)...)
				var started atomic.Int64
				work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (any, error) {
					started.Add(1)
					return test.handler(ctx, run, nil)
				})
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				check(t, w.Run(ctx))
				if started.Load() != test.started {
					t.Errorf("%d jobs have started, want %d", started.Load(), test.started)
				}
			})
		})
	}
}

func TestLending_LongWaitForASlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newExhausted()
		for i := range 5 {
			submit(t, r, "job", nil, work.ID(fmt.Sprint(i)))
		}
		r.full.Store(true)
		var resumed atomic.Int64
		w := r.worker()
		work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			err := run.Progress(1)
			resumed.Add(1)
			<-ctx.Done()
			return nil, err
		})
		work.Handle(w, "late", func(context.Context, *work.Run, any) (any, error) {
			t.Error("a handler has started after the drain timeout")
			return nil, nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		stopped := make(chan error)
		go func() { stopped <- w.Run(ctx) }()
		time.Sleep(20 * time.Second)
		r.full.Store(false)
		time.Sleep(2 * time.Second)
		submit(t, r, "late", nil) // for the claim that has been waiting
		time.Sleep(70 * time.Second)
		if resumed.Load() != 2 {
			t.Errorf("%d handlers run after a minute, want 2", resumed.Load())
		}
		cancel()
		check(t, <-stopped)
	})
}

func TestLending_WaitIsNotPartOfAStepTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newExhausted()
		submit(t, r, "job", nil, work.Once()) // which cannot yield
		submit(t, r, "slow", nil)
		r.full.Store(true)
		w := r.worker()
		work.Handle(w, "slow", func(context.Context, *work.Run, any) (any, error) {
			r.full.Store(false)
			time.Sleep(10 * time.Second)
			return nil, nil
		})
		work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (inTime bool, err error) {
			work.Spawn[any](ctx, run, "child", "small", nil, work.Detached()) // the step starts when there is room for the child
			inTime, err = work.Do(ctx, run, "step", func(ctx context.Context) (bool, error) { return ctx.Err() == nil, nil }, work.StepTimeout(time.Second))
			return inTime, err
		})
		go w.Run(t.Context())
		mustResult(t, r, "job", true)
	})
}

// TestYield_AtEveryWrite fills the state for five seconds before each write of a job with all kinds of calls.
func TestYield_AtEveryWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newExhausted()
		submit(t, r, "job", nil)
		check(t, work.Signal(t.Context(), r, "job", "go", "a"))
		check(t, work.Signal(t.Context(), r, "job", "go", "b"))
		var mu sync.Mutex
		admitted := time.Now()
		r.rejects = func() bool {
			mu.Lock()
			defer mu.Unlock()
			if time.Since(admitted) < 5*time.Second {
				return true
			}
			admitted = time.Now()
			return false
		}
		var effects atomic.Int64
		w := r.worker()
		work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (string, error) {
			out := work.Stream(ctx, run, "text")
			fmt.Fprint(out, "<")
			for i := range 2 {
				signal := work.OnSignal[string](work.Scope(ctx, fmt.Sprint(i)), run, "go")
				if _, err := work.Select(ctx, signal, work.Timer(ctx, run, fmt.Sprint("limit", i), time.Hour)); err != nil {
					return "", err
				}
				value, err := signal.Await(ctx)
				if err != nil {
					return "", err
				}
				fmt.Fprint(out, value)
			}
			items, err := work.Map(ctx, run, "map", []int{1, 2, 3}, 2, func(ctx context.Context, item int) (int, error) {
				if _, err := work.Spawn[any](ctx, run, "child", "small", nil).Await(ctx); err != nil {
					return 0, err
				}
				return work.Do(ctx, run, "step", func(ctx context.Context) (int, error) {
					effects.Add(1)
					fmt.Fprint(work.Stream(ctx, run, "text"), ".")
					return item, nil
				})
			})
			if err != nil {
				return "", err
			}
			fmt.Fprint(out, ">")
			_, err = work.All(ctx, work.Spawn[any](ctx, run, "x", "small", nil), work.Spawn[any](ctx, run, "y", "small", nil))
			return fmt.Sprint(items), err
		})
		go w.Run(t.Context())
		mustResult(t, r, "job", "[1 2 3]")
		var text work.Transcript
		for chunk, err := range work.Follow(t.Context(), r, "job", "text", "") {
			check(t, err)
			text.Add(chunk)
		}
		job, err := work.Status(t.Context(), r, "job")
		check(t, err)
		if text.String() != "<ab...>" || effects.Load() != 3 || job.Runs.Failures > 0 {
			t.Errorf("text %q, %d effects, %+v", text.String(), effects.Load(), job.Runs)
		}
	})
}
