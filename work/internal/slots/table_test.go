package slots

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// slotSimulation drives a Table as a worker with an endless backlog does, on a fake clock.
type slotSimulation struct {
	table   *Table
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
		s.table = &Table{Ctx: ctx, concurrency: concurrency, Prefetches: prefetches, Clock: func() time.Duration { return time.Since(began) }, Start: s.start}
		s.table.changed.L = &s.table.mu
		s.table.Release = func(jobs []Job) { s.leaveQueue(jobs[0], func() { s.released += len(jobs) }) }
		for range MaxClaimsInFlight {
			s.working.Go(s.claim)
		}
		time.Sleep(time.Second)
		stop()
		s.table.Close()
		s.working.Wait()
	})
	if s.mostRunning != concurrency || s.mostHeld > concurrency+maxExtraLeases || s.longestWait > MaxPrefetchWait || s.started+s.released != s.claimed || s.table.leases != 0 {
		t.Errorf("a bound is broken, or a job is lost: %+v", s)
	}
	return s
}

func (s *slotSimulation) claim() {
	for plan, ok := s.table.NextClaim(); ok; plan, ok = s.table.NextClaim() {
		time.Sleep(simulatedCommit)
		jobs := slices.Repeat([]Job{{Arrived: s.table.Clock()}}, plan.Slots+plan.Prefetch)
		s.mu.Lock()
		s.claimed += len(jobs)
		s.mostHeld = max(s.mostHeld, s.claimed-s.released-s.ended)
		s.mu.Unlock()
		s.table.Claimed(plan, jobs)
	}
}

func (s *slotSimulation) leaveQueue(job Job, count func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.longestWait = max(s.longestWait, s.table.Clock()-job.Arrived)
	count()
}

func (s *slotSimulation) start(job Job) {
	var takes time.Duration
	s.leaveQueue(job, func() {
		takes = s.handlerTime(s.started)
		s.started++
		s.running++
		s.mostRunning = max(s.mostRunning, s.running)
	})
	s.working.Go(func() {
		use := &Use{Began: s.table.Clock(), Repeatable: true}
		time.Sleep(takes)
		s.add(&s.running, -1)
		if s.table.Prefetches {
			s.table.HoldResult(use, 0)
		}
		time.Sleep(s.finishTime)
		s.add(&s.ended, 1)
		s.table.FreeLease(use)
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
	if s.longestWait != MaxPrefetchWait || s.released == 0 || s.released > maxPrefetched {
		t.Errorf("%d jobs were released after %v", s.released, s.longestWait)
	}
}

func TestPrefetch_BoundsUnstoredResults(t *testing.T) {
	if s := simulateSlots(t, 10, true, time.Hour, always(time.Millisecond)); s.started != 10+maxExtraLeases {
		t.Errorf("%d jobs were started while no result could be stored", s.started)
	}
}
