package work

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// hangingWorker has one slot by default, and a handler that ignores its context until release is closed.
type hangingWorker struct {
	*Worker
	t       *testing.T
	began   chan string
	release chan struct{}
}

func startHangingWorker(t *testing.T, opts ...WorkerOption) *hangingWorker {
	opts = append([]WorkerOption{WithConcurrency(1), WithLeaseTTL(3 * time.Second), WithLogger(testLogger(t))}, opts...)
	w := &hangingWorker{Worker: NewWorker(memory.New(), opts...), t: t, began: make(chan string, 10), release: make(chan struct{})}
	Handle(w.Worker, "hang", func(ctx context.Context, run *Run, _ any) (any, error) {
		return Do(ctx, run, "fetch", func(context.Context) (any, error) {
			w.began <- run.ID()
			<-w.release
			return nil, nil
		}, StepTimeout(time.Second))
	})
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
	return w
}

func (w *hangingWorker) submit(id string, opts ...Option) {
	w.t.Helper()
	if _, err := Submit(w.t.Context(), w.registry, "hang", nil, append(opts, ID(id), Attempts(1))...); err != nil {
		w.t.Fatal(err)
	}
}

// after lets time pass, and compares how many handlers have begun and how many are hung.
func (w *hangingWorker) after(d time.Duration, began, hung int) {
	w.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	if len(w.began) != began || int(w.hung.Load()) != hung {
		w.t.Errorf("%d handlers have begun and %d are hung, want %d and %d", len(w.began), w.hung.Load(), began, hung)
	}
}

func TestHungHandlers_GiveUpALimitedNumberOfSlots(t *testing.T) {
	for name, test := range map[string]struct {
		opts         []WorkerOption
		slots, began int
	}{
		"default with one slot":  {nil, 1, 1},
		"default with two slots": {[]WorkerOption{WithConcurrency(2)}, 2, 4},
		"none":                   {[]WorkerOption{WithMaxHung(0)}, 1, 1},
		"one":                    {[]WorkerOption{WithMaxHung(1)}, 1, 2},
		"three":                  {[]WorkerOption{WithMaxHung(3)}, 1, 4},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := startHangingWorker(t, test.opts...)
				for i := range 5 {
					w.submit(fmt.Sprint(i), AttemptTimeout(time.Second))
				}
				w.after(10*time.Second, test.slots, 0)
				w.after(10*time.Minute, test.began, test.began)
				close(w.release)
				w.after(time.Minute, 5, 0)
			})
		})
	}
}

func TestHungHandler_OfAFinishedJobGivesUpItsSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := startHangingWorker(t, WithMaxHung(1))
		defer close(w.release)
		w.submit("first")
		w.submit("second")
		w.after(time.Minute, 1, 0) // its lease is still held

		job, err := w.registry.GetProcess(t.Context(), "first")
		if warnings := job.Runs.Warnings; err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], `"fetch" has not returned after its timeout`) {
			t.Errorf("the job has the warnings %q, error %v", warnings, err)
		}
		if _, err := w.registry.AppendEvent(t.Context(), "first", registry.ForcedCancelRequest("first", nil), nil); err != nil {
			t.Fatal(err)
		}
		w.after(time.Minute, 2, 1)
	})
}

func TestHungHandlers_LimitMustNotBeNegative(t *testing.T) {
	w := NewWorker(memory.New(), WithMaxHung(-1), WithLogger(testLogger(t)))
	mustBe(t, w.Run(t.Context()), registry.CodeInvalidArgument)
}

func TestDrain_NamesTheStepsThatStillRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		release := make(chan struct{})
		defer close(release)
		w := NewWorker(memory.New(), WithLogger(slog.New(slog.DiscardHandler)))
		Handle(w, "hang", func(ctx context.Context, run *Run, _ any) (any, error) {
			return Do(ctx, run, "upload", func(context.Context) (any, error) {
				cancel()
				<-release
				return nil, nil
			})
		})
		if _, err := Submit(ctx, w.registry, "hang", nil, ID("job")); err != nil {
			t.Fatal(err)
		}
		if err := w.Run(ctx); !errors.Is(err, ErrStillRunning) || !strings.Contains(err.Error(), `step "upload" of job`) {
			t.Errorf("the worker ended with %v", err)
		}
	})
}
