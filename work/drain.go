package work

import (
	"errors"
)

// ErrStillRunning is returned by [Worker.Run] when handlers have not returned after their contexts
// were canceled. Their leases are left to expire.
var ErrStillRunning = errors.New("handlers have not returned")

// Drained lists the IDs of the jobs that a graceful shutdown interrupted. Each list is sorted.
type Drained struct {
	// Released lists the rerunnable jobs that were released for another worker to run.
	Released []string
	// Abandoned lists the at-most-once jobs (see [Once]) that had started, and were abandoned.
	Abandoned []string
	// Running lists the jobs whose handlers had not returned.
	Running []string
}

// Drained reports the jobs that were interrupted when the latest [Worker.Run] shut down.
func (w *Worker) Drained() Drained {
	w.mu.Lock()
	defer w.mu.Unlock()
	return Drained{sorted(w.drained.Released), sorted(w.drained.Abandoned), sorted(w.drained.Running)}
}
