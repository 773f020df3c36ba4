package work

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// slotSimulation drives a slotTable as a worker with an endless backlog does, on a fake clock.
type slotSimulation struct {
	table   *slotTable
	working sync.WaitGroup
	// handlerTime is how long the nth job runs.
	handlerTime func(n int) time.Duration
	finishTime  time.Duration

	mu                                sync.Mutex
	claimed, started, released, ended int
	running, mostRunning, mostHeld    int
	longestWait                       time.Duration
}

const simulatedCommit = 2 * time.Millisecond

func simulateSlots(t *testing.T, concurrency int, prefetches bool, finishTime time.Duration, handlerTime func(int) time.Duration) *slotSimulation {
	s := &slotSimulation{handlerTime: handlerTime, finishTime: finishTime}
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, stop := context.WithCancel(t.Context())
		s.table = &slotTable{ctx: ctx, concurrency: concurrency, prefetches: prefetches, clock: func() time.Duration { return time.Since(began) }, start: s.start}
		s.table.changed.L = &s.table.mu
		s.table.release = func(jobs []heldJob) { s.leaveQueue(jobs[0], func() { s.released += len(jobs) }) }
		for range maxClaimsInFlight {
			s.working.Go(s.claim)
		}
		time.Sleep(time.Second)
		stop()
		s.table.close()
		s.working.Wait()
	})
	if s.mostRunning != concurrency || s.mostHeld > concurrency+maxExtraLeases || s.longestWait > maxPrefetchWait || s.started+s.released != s.claimed || s.table.leases != 0 {
		t.Errorf("a bound is broken, or a job is lost: %+v", s)
	}
	return s
}

func (s *slotSimulation) claim() {
	for plan, ok := s.table.nextClaim(); ok; plan, ok = s.table.nextClaim() {
		time.Sleep(simulatedCommit)
		jobs := slices.Repeat([]heldJob{{arrived: s.table.clock()}}, plan.slots+plan.prefetch)
		s.mu.Lock()
		s.claimed += len(jobs)
		s.mostHeld = max(s.mostHeld, s.claimed-s.released-s.ended)
		s.mu.Unlock()
		s.table.claimed(plan, jobs, 0)
	}
}

func (s *slotSimulation) leaveQueue(job heldJob, count func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.longestWait = max(s.longestWait, s.table.clock()-job.arrived)
	count()
}

func (s *slotSimulation) start(job heldJob) {
	var takes time.Duration
	s.leaveQueue(job, func() {
		takes = s.handlerTime(s.started)
		s.started++
		s.running++
		s.mostRunning = max(s.mostRunning, s.running)
	})
	s.working.Go(func() {
		use := &slotUse{began: s.table.clock(), repeatable: true}
		time.Sleep(takes)
		s.add(&s.running, -1)
		if s.table.prefetches {
			s.table.holdResult(use, 0)
		}
		time.Sleep(s.finishTime)
		s.add(&s.ended, 1)
		s.table.freeLease(use)
	})
}

func (s *slotSimulation) add(count *int, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	*count += n
}

func always(d time.Duration) func(int) time.Duration { return func(int) time.Duration { return d } }

func TestPrefetch_KeepsHandlersBusy(t *testing.T) {
	with, without := simulateSlots(t, 10, true, simulatedCommit, always(time.Millisecond)), simulateSlots(t, 10, false, simulatedCommit, always(time.Millisecond))
	if with.started < 9900 || with.released > maxPrefetched {
		t.Errorf("10 handlers of 1 ms started %d jobs in a second, and released %d", with.started, with.released)
	}
	if without.mostHeld != 10 || without.released != 0 {
		t.Errorf("without prefetching, the worker held %d jobs and released %d", without.mostHeld, without.released)
	}
}

func TestPrefetch_IsOffForSlowHandlers(t *testing.T) {
	if s := simulateSlots(t, 10, true, simulatedCommit, always(300*time.Millisecond)); s.longestWait > 0 || s.released > 0 {
		t.Errorf("a job waited for %v, and %d were released", s.longestWait, s.released)
	}
}

func TestPrefetch_ReleasesJobsOnceWhenHandlersSlowDown(t *testing.T) {
	s := simulateSlots(t, 10, true, simulatedCommit, func(n int) time.Duration {
		if n < 500 {
			return 100 * time.Microsecond
		}
		return time.Hour
	})
	if s.longestWait != maxPrefetchWait || s.released == 0 || s.released > maxPrefetched {
		t.Errorf("%d jobs were released after %v", s.released, s.longestWait)
	}
}

func TestPrefetch_BoundsUnstoredResults(t *testing.T) {
	if s := simulateSlots(t, 10, true, time.Hour, always(time.Millisecond)); s.started != 10+maxExtraLeases {
		t.Errorf("%d jobs were started while no result could be stored", s.started)
	}
}

func TestPrefetch_IsOffForOtherRegistries(t *testing.T) {
	b := newWorkbench(t)
	b.claims = func(request registry.ClaimNextRequest) {
		if request.Prefetch != 0 || request.Limit > 2 || request.WaitMs == 0 {
			t.Errorf("the request is %+v", request)
		}
	}
	for i := range 50 {
		b.register(fmt.Sprint(i), registry.Rerunnable)
	}
	b.start(b.worker(map[string]handler{"email": func(context.Context, *Run) (any, error) { return nil, nil }}, WithConcurrency(2)))
	b.await(50)
}
