package worktest

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/lockqueue"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

// queuingLog is the log of the in-memory registry, or a wrapper of it. The grant of a lock is a write
// that does not pass through Propose, so each wrapper also overrides WaitForTurn.
type queuingLog interface {
	decide.Log
	LockQueues() *lockqueue.Queues
	WaitForTurn(ctx context.Context, call *lockqueue.Call) lockqueue.Outcome
}

// skippingLog blocks the polls of workers and of [work.Await] while nothing can happen. The fake clock
// jumps only to the next timer of any goroutine, so they would make it stop at every second.
type skippingLog struct {
	queuingLog

	mu sync.Mutex
	// written is closed by the next write.
	written chan struct{}
}

// newRegistry returns an empty registry that skips time.
func newRegistry() (*memory.Registry, *skippingLog) {
	r, l := memory.New(), &skippingLog{written: make(chan struct{})}
	r.Registry = decide.Through(r.Registry, func(log decide.Log) decide.Log {
		l.queuingLog = log.(queuingLog)
		return l
	})
	return r, l
}

// workerKey marks the context of a worker, which claims again whenever a wait times out.
type workerKey struct{}

// workerContext returns the context for one worker, which does not sweep an idle state twice.
func (l *skippingLog) workerContext(ctx context.Context) context.Context {
	var swept uint64
	ctx = context.WithValue(ctx, workerKey{}, true)
	ctx = jobs.WithVerification(ctx, true)
	ctx = leasing.WithApprovers(ctx, func() bool { return l.queuingLog.(answerer).AnswerAs() != nil })
	return jobs.WithSweepPause(ctx, func(ctx context.Context) {
		latest := swept
		// The delay lets a writer come first, as it would before a poll.
		l.skipWhile(ctx, time.Nanosecond, func(v fsm.View) bool {
			latest = v.Position().Revision
			return latest == swept
		})
		swept = latest
	})
}

// Propose implements [decide.Log].
func (l *skippingLog) Propose(ctx context.Context, decision decide.Decision) (fsm.Result, error) {
	defer l.noteWrite()
	return l.queuingLog.Propose(ctx, decision)
}

// WaitForTurn implements [queuingLog].
func (l *skippingLog) WaitForTurn(ctx context.Context, call *lockqueue.Call) lockqueue.Outcome {
	defer l.noteWrite()
	return l.queuingLog.WaitForTurn(ctx, call)
}

func (l *skippingLog) noteWrite() {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.written)
	l.written = make(chan struct{})
}

// AwaitReady implements [decide.Log].
func (l *skippingLog) AwaitReady(ctx context.Context, kinds []string, waitMs uint64, done func(fsm.View) bool) error {
	if ctx.Value(workerKey{}) != nil {
		// A claim must not need the clock, which stops while a test waits for anything outside the bubble.
		l.skipWhile(ctx, 0, func(v fsm.View) bool { return !done(v) })
	}
	return l.queuingLog.AwaitReady(ctx, kinds, waitMs, done)
}

// Read implements [decide.Log].
func (l *skippingLog) Read(ctx context.Context, read func(fsm.View)) error {
	if id := jobs.Awaited(ctx); id != "" {
		// The delay lets a writer come first, as it would before a poll.
		l.skipWhile(ctx, time.Nanosecond, func(v fsm.View) bool {
			// Without a timer, the polls continue, so that RunWithKills can report a job that is stuck.
			hasTimer, _ := v.NeedsTime()
			job := v.Process(id)
			return hasTimer && job != nil && !job.Status.State.Terminal()
		})
	}
	return l.queuingLog.Read(ctx, read)
}

// skipWhile blocks while the registry is idle and the caller still waits. It notices a write after the delay.
func (l *skippingLog) skipWhile(ctx context.Context, delay time.Duration, waits func(fsm.View) bool) {
	for ctx.Err() == nil {
		l.mu.Lock()
		written := l.written
		l.mu.Unlock()
		var idle time.Duration
		err := l.queuingLog.Read(ctx, func(v fsm.View) {
			if waits(v) {
				idle = idleTime(v)
			}
		})
		if err != nil || idle <= time.Second {
			return
		}
		select {
		case <-written:
			time.Sleep(delay)
		case <-time.After(idle - time.Second):
		case <-ctx.Done():
		}
	}
}

// idleTime returns how long the state stays as it is without a write. That is 0 while anything
// depends on lease time, which advances only in small steps.
func idleTime(v fsm.View) time.Duration {
	if !v.NeedsClockOnly() || v.Outlook().Busy != "" || len(v.Schedules("")) > 0 || len(v.RunningBulks()) > 0 {
		return 0
	}
	const longestMs = 24 * 3600 * 1000 // without a timer, dueMs would overflow a Duration
	_, dueMs := v.NeedsTime()
	return time.Duration(min(dueMs, longestMs)) * time.Millisecond
}
