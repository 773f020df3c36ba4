package work_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// ownRegistry has only the methods of work.Registry, as a user's own implementation does.
type ownRegistry struct {
	work.Registry
	rejectAppend atomic.Bool
	delayRead    atomic.Bool
	reads        atomic.Int64
}

func (r *ownRegistry) AppendEvent(ctx context.Context, id string, request registry.ProcessEventAppendRequest, fence *registry.Fence) (registry.ProcessEventAppendResult, error) {
	if r.rejectAppend.CompareAndSwap(true, false) {
		return registry.ProcessEventAppendResult{}, registry.Errorf(registry.CodeQuotaExceeded, registry.Fields{}, "the state is full")
	}
	return r.Registry.AppendEvent(ctx, id, request, fence)
}

func (r *ownRegistry) EventsAfter(ctx context.Context, id string, after uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	r.reads.Add(1)
	if r.delayRead.CompareAndSwap(true, false) {
		time.Sleep(2 * time.Second)
	}
	return r.Registry.EventsAfter(ctx, id, after, page)
}

func (r *ownRegistry) ListNonTerminal(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	if page.Size == 1 { // a read of the clock, and not a sweep
		r.reads.Add(1)
	}
	return r.Registry.ListNonTerminal(ctx, page)
}

// playOwn is play over an ownRegistry. restart drains the worker, and starts another.
func playOwn(t *testing.T, handler scenarioHandler, test func(s *scenario, r *ownRegistry, restart func())) {
	synctest.Test(t, func(t *testing.T) {
		r := &ownRegistry{Registry: memory.New()}
		s := &scenario{T: t, r: r}
		start := func() (stop func()) {
			w := work.NewWorker(r, work.WithDrainTimeout(0), work.WithLogger(slog.New(slog.NewTextHandler(s, nil))))
			s.setup(handler)(w)
			ctx, cancel := context.WithCancel(t.Context())
			stopped := make(chan error)
			go func() { stopped <- w.Run(ctx) }()
			return func() { cancel(); check(t, <-stopped) }
		}
		stop := start()
		defer func() { stop() }()
		submit(t, r, "job", nil, work.After(time.Second))
		test(s, r, func() { stop(); stop = start() })
	})
}

func TestDo_NoFallbackRunsAfterAFailedWriteOrADrain(t *testing.T) {
	handler := func(ctx context.Context, s script) (any, error) {
		if _, err := work.Do(ctx, s.run, "card", s.slow("card", 5*time.Second)); err != nil {
			_ = s.do(context.WithoutCancel(ctx), "wallet", nil)
			return "wallet", nil
		}
		return "card", nil
	}
	playOwn(t, handler, func(s *scenario, r *ownRegistry, _ func()) {
		r.rejectAppend.Store(true)
		s.completes("card")
		s.did("card") // the end of the attempt stores the result after all
		s.ran(2, 1)
	})
	playOwn(t, handler, func(s *scenario, _ *ownRegistry, restart func()) {
		time.Sleep(2 * time.Second)
		restart()
		s.completes("card")
		s.did("card card")
		s.ran(2, 0)
	})
}

func TestResume_DoesNotReadTheJournalForEachCall(t *testing.T) {
	playOwn(t, func(ctx context.Context, s script) (any, error) {
		for i := range 600 {
			if _, err := work.Timer(ctx, s.run, fmt.Sprint("timer ", i), 0).Await(ctx); err != nil {
				return nil, err
			}
		}
		return nil, s.listen(ctx, "go")
	}, func(s *scenario, r *ownRegistry, _ func()) {
		s.suspends()
		r.reads.Store(0)
		s.signal("go", nil)
		s.completes("<nil>")
		if r.reads.Load() > 2 { // for the replay, and for the open wait
			s.Errorf("the wake-up made %d reads", r.reads.Load())
		}
	})
}
