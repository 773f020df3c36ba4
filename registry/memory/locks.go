package memory

import (
	"context"
	"math"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/lockqueue"
	"github.com/holdfast-registry/holdfast/registry"
)

// lockTick is how often time passes while calls wait for locks or observe them. It is short, because a
// test can advance the registry's clock at any moment.
const lockTick = 50 * time.Millisecond

func (l *log) newLockQueues() *lockqueue.Queues {
	return lockqueue.New(lockqueue.Config{Machine: l.machine, NowMs: l.nowMs, Wake: func() { go l.wakeLocks() }})
}

// LockQueues gives package decide the queues.
func (l *log) LockQueues() *lockqueue.Queues { return l.locks }

// WaitForTurn queues a call for package decide.
func (l *log) WaitForTurn(ctx context.Context, call *lockqueue.Call) lockqueue.Outcome {
	if err := ctx.Err(); err != nil {
		return lockqueue.Outcome{Err: errCanceled(err)}
	}
	outcome := l.locks.Wait(ctx, call)
	if outcome.Entry != nil {
		l.answerWith(ctx, outcome.Result.Answered)
	}
	return outcome
}

// wakeLocks gives the turns that have come, and keeps time passing while any call waits.
func (l *log) wakeLocks() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.giveTurns()
	if !l.ticking && l.hasLockCalls() {
		l.ticking = true
		time.AfterFunc(lockTick, l.tickLocks)
	}
}

func (l *log) hasLockCalls() bool { return l.locks.Waiters() > 0 || l.locks.Observed() }

// tickLocks reads the clock only while a call waits, because a test may change it freely at other times.
func (l *log) tickLocks() {
	l.mu.Lock()
	l.ticking = false
	if l.hasLockCalls() {
		_ = l.passTime() // the callers get any error themselves
	}
	l.mu.Unlock()
	l.wakeLocks()
}

// giveTurns needs the mutex.
func (l *log) giveTurns() {
	for _, turn := range l.locks.Turns(math.MaxInt) {
		commands, err := turn.Commands()
		var entry fsm.EntryResult
		if err == nil {
			entry, err = l.append(commands...)
		}
		if err != nil {
			turn.Fail(err)
			continue
		}
		turn.Applied(entry.Results, &entry)
	}
}

func errCanceled(cause error) error {
	return registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the call was canceled before it started: %v", cause)
}
