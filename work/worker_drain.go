package work

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// unblockTimeout is how long a handler that was waiting for the cluster has to return, once a drain
// has aborted its write.
const unblockTimeout = time.Second

func sorted(ids []string) []string { return slices.Sorted(slices.Values(ids)) }

// recordDrained adds an attempt to Drained if the drain interrupted it.
func (w *Worker) recordDrained(a *attempt, outcome Outcome) {
	a.mu.Lock()
	draining := a.draining
	a.mu.Unlock()
	if !draining {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch outcome {
	case OutcomeReleased:
		w.drained.Released = append(w.drained.Released, a.Granted.ProcessID)
	case OutcomeAbandoned:
		w.drained.Abandoned = append(w.drained.Abandoned, a.Granted.ProcessID)
	}
}

// drain waits for the handlers to finish, then cancels their contexts and waits again. If some
// still run, it closes their leases and aborts in-flight writes with cancelWrites. Spec 7.4.
func (w *Worker) drain(cancelWrites context.CancelFunc, working *sync.WaitGroup) error {
	done := make(chan struct{})
	go func() {
		working.Wait()
		close(done)
	}()
	if await(done, w.drainTimeout) {
		return nil
	}
	for _, a := range w.activeAttempts() {
		a.interrupt(ErrDraining, func() { a.draining = true })
	}
	if await(done, w.stopTimeout) {
		return nil
	}
	w.closeLeases()
	cancelWrites()
	if await(done, min(w.stopTimeout, unblockTimeout)) {
		return nil
	}
	var running, steps []string
	for _, a := range w.activeAttempts() {
		if a.inApplication() {
			running = append(running, a.Granted.ProcessID)
			for _, step := range journal.FirstNames(a.runningSteps()) {
				steps = append(steps, fmt.Sprintf("; step %q of %s is still running", step, a.Granted.ProcessID))
			}
		}
	}
	if len(running) == 0 { // the attempts are releasing their leases
		await(done, releaseTimeout)
		return nil
	}
	w.mu.Lock()
	w.drained.Running = running
	w.mu.Unlock()
	return fmt.Errorf("%w: %s%s", ErrStillRunning, strings.Join(sorted(running), ", "), strings.Join(sorted(steps), ""))
}

func (w *Worker) closeLeases() {
	for _, a := range w.activeAttempts() {
		w.mu.Lock()
		lease := a.Lease
		w.mu.Unlock()
		if lease != nil { // otherwise the cluster has not confirmed the claim
			lease.Close()
		}
	}
}

// inApplication reports whether the attempt is waiting for its handler, or for a hook or observer
// that gets its outcome.
func (a *attempt) inApplication() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.over != nil && !hasHappened(a.over) || a.reporting.Load()
}

func (w *Worker) activeAttempts() []*attempt {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Keys(w.attempts))
}

// await returns false if the time runs out before done is closed.
func await(done <-chan struct{}, timeout time.Duration) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		return false
	}
}
