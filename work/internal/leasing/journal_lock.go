package leasing

import (
	"context"
	"log/slog"
	"slices"
	"sync"
)

// journalLock is a mutex whose holder must not call the application's logger or hooks. They may use
// the run, or wait for a goroutine that does, and either would deadlock.
type journalLock struct {
	mu       sync.Mutex
	deferred []func()
}

func (l *journalLock) Lock() { l.mu.Lock() }

// Unlock releases the lock, and then makes the calls that its holder has deferred.
func (l *journalLock) Unlock() {
	deferred := l.deferred
	l.deferred = nil
	l.mu.Unlock()
	for _, f := range slices.Backward(deferred) {
		defer f() // so that one which panics does not drop the others
	}
}

// AfterUnlock defers f until the caller, which holds the lock, next releases it.
func (l *journalLock) AfterUnlock(f func()) {
	l.deferred = append(l.deferred, f)
}

// LogAfterUnlock logs a line about the job, for a caller that holds the journal's lock.
func (a *Attempt) LogAfterUnlock(level slog.Level, message string, args ...any) {
	args = append([]any{"job", a.Process.ID}, args...)
	a.Journal.AfterUnlock(func() { a.Shared.Logger.Log(context.Background(), level, message, args...) })
}
