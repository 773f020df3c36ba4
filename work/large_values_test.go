package work_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

var document = strings.Repeat("d", registry.MaxJSONBytes+1)

// faultyStore is a registry whose value store can fail.
type faultyStore struct {
	*memory.Registry
	uploads atomic.Int64
	// fault is the error of every transfer, and expiring makes the receipt of every other upload invalid.
	fault    atomic.Pointer[registry.Error]
	expiring atomic.Bool
}

func (f *faultyStore) StoreValue(ctx context.Context, value registry.JSON) (registry.LargeValue, error) {
	if fault := f.fault.Load(); fault != nil {
		return registry.LargeValue{}, fault
	}
	large, err := f.Registry.StoreValue(ctx, value)
	if f.uploads.Add(1)%2 == 1 && f.expiring.Load() {
		large.Receipt += "0"
	}
	return large, err
}

func (f *faultyStore) ReadValue(ctx context.Context, at registry.ValueLocation) (registry.JSON, error) {
	if fault := f.fault.Load(); fault != nil {
		return nil, fault
	}
	return f.Registry.ReadValue(ctx, at)
}

// playWithStore is like play, but leaves the submission to the test. Jobs of the kind "echo" return their
// input.
func playWithStore(t *testing.T, handler scenarioHandler, test func(s *scenario, store *faultyStore)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := &faultyStore{Registry: memory.New()}
		s := &scenario{T: t, r: store}
		w := work.NewWorker(store, work.WithLogger(slog.New(slog.NewTextHandler(s, nil))))
		s.setup(handler)(w)
		work.Handle(w, "echo", func(_ context.Context, _ *work.Run, in string) (string, error) { return in, nil })
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go w.Run(ctx)
		test(s, store)
	})
}

func (s script) fetch(ctx context.Context, value string) (string, error) {
	return work.Do(ctx, s.run, "fetch", func(context.Context) (string, error) { s.note("fetch"); return value, nil })
}

func (s *scenario) returns(value string) {
	s.Helper()
	if got, err := s.await(); err != nil || got != value {
		s.Fatalf("the job returned %.80v, %v\n%s", got, err, s.logged())
	}
}

// everyLargeValue passes a document through a step, through each kind of child, and through a replay.
func everyLargeValue(ctx context.Context, s script) (any, error) {
	text, err := s.fetch(ctx, document)
	if err != nil {
		return nil, err
	}
	children, err := work.All(ctx, work.Spawn[string](ctx, s.run, "small", "echo", "s"),
		work.Spawn[string](ctx, s.run, "attached", "echo", text), work.Spawn[string](ctx, s.run, "detached", "echo", text, work.Detached()))
	if err != nil {
		return nil, err
	}
	single, err := work.Spawn[string](ctx, s.run, "single", "echo", text, work.Detached()).Await(ctx)
	if err != nil {
		return nil, err
	}
	submitted, err := work.AwaitChild[string](ctx, s.run, "echo")
	if err == nil {
		err = s.nap(ctx)
	}
	if err == nil && (children[0] != "s" || children[1] != text || children[2] != text || single != text || submitted != text) {
		err = work.Fail("wrong", errors.New("a child's result differs"))
	}
	return text, err
}

func TestLargeValues_Everywhere(t *testing.T) {
	for _, expiring := range []bool{false, true} {
		t.Run(fmt.Sprint("expiring uploads: ", expiring), func(t *testing.T) {
			playWithStore(t, everyLargeValue, func(s *scenario, store *faultyStore) {
				submit(s.T, s.r, "echo", document)
				_, err := work.Await[string](s.Context(), s.r, "echo")
				check(s.T, err)
				store.expiring.Store(expiring)
				submit(s.T, s.r, "job", nil)
				s.returns(document)
				s.did("fetch")
				if uploads := store.uploads.Load(); !expiring && uploads != 13 {
					s.Errorf("%d uploads, so a replay has repeated some", uploads)
				}
			})
		})
	}
}

func TestLargeValues_SmallOnesStayInline(t *testing.T) {
	for size, uploads := range map[int]int64{registry.MaxJSONBytes - 200: 0, registry.MaxJSONBytes - 10: 2} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			value := strings.Repeat("x", size)
			playWithStore(t, func(ctx context.Context, s script) (any, error) { return s.fetch(ctx, value) }, func(s *scenario, store *faultyStore) {
				submit(s.T, s.r, "job", value)
				s.returns(value)
				if store.uploads.Load() != uploads {
					s.Errorf("%d uploads, want %d", store.uploads.Load(), uploads)
				}
			})
		})
	}
}

func TestLargeValues_InputIsSubmittedOnce(t *testing.T) {
	playWithStore(t, nil, func(s *scenario, _ *faultyStore) {
		submit(s.T, s.r, "echo", document)
		job, err := work.Submit(s.Context(), s.r, "echo", document, work.ID("echo"), work.Priority(1))
		check(s.T, err)
		if job.Input != nil || job.LargeInput.Size != uint64(len(document)+2) {
			s.Errorf("the job has the input %s, %+v", job.Input, job.LargeInput)
		}
		if _, err = work.Submit(s.Context(), s.r, "echo", document+"!", work.ID("echo")); !errors.Is(err, registry.ErrAlreadyExists) {
			s.Errorf("another input: %v", err)
		}
		if _, err = s.r.GetProcess(s.Context(), "echo"); !errors.Is(err, registry.ErrUnsupported) {
			s.Errorf("a read without WithLargeValues: %v", err)
		}
		// A payload that looks like a placeholder is data.
		lookalike := strings.Trim(string(job.LargeInput.Placeholder()), `"`)
		_, err = work.Submit(s.Context(), s.r, "echo", lookalike, work.ID("job"))
		check(s.T, err)
		s.returns(lookalike)
	})
}

// Covers G19.
func TestLargeValues_UnavailableStoreDelaysTheJob(t *testing.T) {
	playWithStore(t, func(ctx context.Context, s script) (any, error) {
		text, err := s.fetch(ctx, document)
		return text, errors.Join(err, s.listen(ctx, "go"))
	}, func(s *scenario, store *faultyStore) {
		outage := func() {
			store.fault.Store(registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "down"))
			time.AfterFunc(10*time.Minute, func() { store.fault.Store(nil) })
		}
		outage()
		submit(s.T, s.r, "job", nil)
		time.Sleep(time.Hour)
		outage()
		s.signal("go", nil)
		s.returns(document)
		s.did("fetch")
		if job, err := work.Status(s.Context(), s.r, "job"); err != nil || job.Runs.Attempts < 3 || job.Runs.Failures != 0 {
			s.Errorf("%+v, %v", job.Runs, err)
		}
	})
}

func TestLargeValues_MissingValueFailsTheAttemptUntilRestored(t *testing.T) {
	playWithStore(t, func(ctx context.Context, s script) (any, error) {
		text, err := s.fetch(ctx, document)
		if err != nil {
			return "a fallback", nil
		}
		return text, s.listen(ctx, "go")
	}, func(s *scenario, store *faultyStore) {
		submit(s.T, s.r, "job", nil, work.Attempts(2))
		s.suspends()
		store.fault.Store(registry.Errorf(registry.CodeCorrupt, registry.Fields{}, "it is missing"))
		s.signal("go", nil)
		s.fails(work.FailureValueLost, "it is missing")
		store.fault.Store(nil)
		check(s.T, s.resume(registry.Continuation{}))
		s.returns(document)
		s.did("fetch")
	})
}

func TestLargeValues_ClusterWithoutAStoreFailsTheJobOnce(t *testing.T) {
	playWithStore(t, func(ctx context.Context, s script) (any, error) { return s.fetch(ctx, document) }, func(s *scenario, store *faultyStore) {
		store.fault.Store(registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "unknown method"))
		submit(s.T, s.r, "job", nil)
		s.fails(work.FailureOutput, "--value-store")
		s.did("fetch")
		if _, err := work.Submit(s.Context(), s.r, "echo", document); !errors.Is(err, registry.ErrTooLarge) {
			s.Errorf("a large input: %v", err)
		}
	})
}
