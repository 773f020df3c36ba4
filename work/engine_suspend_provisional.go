package work

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

// Go cannot tell whether a goroutine of the handler is still on its way to a call, so every suspension
// is provisional. This file confirms it, or wakes the job for a late call. Spec 9.14.

const (
	// confirmDelay is how long the goroutines of a suspended handler have to make a call.
	confirmDelay = 20 * time.Second
	// fallbackWakeDelay is when the cluster ends a suspension that is not confirmed.
	fallbackWakeDelay = 30 * time.Second
	// wakeTimeout bounds the retries of a wake or a confirmation.
	wakeTimeout = time.Minute
	// returnKey stands for the handler's return among the late calls.
	returnKey = "work.return"
)

// provisional outlives its attempt, so it refers to neither the attempt nor the journal.
type provisional struct {
	worker *Worker
	jobID  string
	token  uint64
	// unwind cancels the handler's context.
	unwind context.CancelCauseFunc
	// spuriousWake means that the late call which woke the job for this attempt did not come.
	spuriousWake bool
	// cancelRisks is positive if the handler's context was canceled and it may have had branches. One may have given
	// up on its way to a call, so the job has to wake by itself.
	cancelRisks *atomic.Int64

	mu sync.Mutex
	// parked is set once the job is suspended.
	parked bool
	late   *registry.LateCall
	// notifiedAt is when the handler last learned of the suspension, from an error or from its context.
	// It is zero while all its waits are blocked.
	notifiedAt time.Time
	// stop ends the wait for the confirmation.
	stop func()
}

func (p *pass) newProvisional() *provisional {
	r := p.run
	cancelRisks := new(atomic.Int64)
	if !p.runsOn && !r.StopRequested() {
		cancelRisks = p.contextChecks // a branch may still look at the context
		if p.branchWaited {
			cancelRisks.Add(1)
		}
	}
	s := &provisional{
		worker: r.worker, jobID: r.Process.ID, token: r.Granted.FencingToken, unwind: p.cancel,
		spuriousWake: len(p.expected) > 0, cancelRisks: cancelRisks,
	}
	if !p.runsOn || p.handlerWaited {
		s.notifiedAt = time.Now()
	}
	return s
}

// begin is called when the job has been suspended. ctx ends when the worker begins to shut down, and the
// job then wakes by itself.
func (s *provisional) begin(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.parked = true
	if s.late != nil {
		go s.update(s.late)
		return
	}
	if s.cancelRisks.Load() > 0 {
		return
	}
	timer := time.AfterFunc(confirmDelay, func() {
		if s.end() && s.cancelRisks.Load() == 0 {
			s.update(nil)
		}
	})
	unwatch := context.AfterFunc(ctx, func() { s.end() })
	s.stop = func() {
		timer.Stop()
		unwatch()
		s.worker.plain.suspended.CompareAndDelete(s.jobID, s)
	}
	s.worker.plain.suspended.Store(s.jobID, s)
}

// end unwinds what is left of the handler. It reports whether the suspension has yet to be confirmed.
func (s *provisional) end() (open bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.endLocked()
}

func (s *provisional) endLocked() (open bool) {
	s.notifiedAt = time.Now()
	s.unwind(ErrWaiting)
	if s.stop == nil {
		return false
	}
	s.stop()
	s.stop = nil
	return true
}

// wake reports a late call.
func (p *pass) wake(key string) {
	s, at := p.provisional, time.Since(p.root.began)
	s.mu.Lock()
	defer s.mu.Unlock()
	key = rules.CutText(journal.Truncate(key), journal.MaxPathBytes)
	// Only a replay can tell a slow goroutine from one that reacts to the suspension.
	mayReact := time.Since(s.notifiedAt) < concurrentQuietTime
	if s.late != nil || mayReact && s.spuriousWake {
		return
	}
	if mayReact {
		at = 0 // the replay need not wait long. If the call is real, it comes outside of this moment then
	}
	s.late = &registry.LateCall{Path: key, AtMs: uint64(at.Milliseconds())}
	s.endLocked()
	p.run.LogAfterUnlock(slog.LevelWarn, "handler was still running when its job was suspended; move slow code into a step", "step", key)
	if s.parked {
		go s.update(s.late)
	}
}

// update wakes the job, or confirms its suspension if late is nil.
func (s *provisional) update(late *registry.LateCall) {
	ctx, cancel := context.WithTimeout(registry.WithOptions(context.Background(), leasing.OwnCalls), wakeTimeout)
	defer cancel()
	change := registry.ProcessUpdate{Suspension: &registry.SuspensionUpdate{FencingToken: s.token, Late: late}}
	for tries := 1; ; tries++ {
		_, err := s.worker.registry.UpdateProcess(ctx, s.jobID, change)
		if err == nil {
			return
		}
		if !retry.Transient(err) || !retry.Sleep(ctx, retry.Delay(registry.AsError(err), tries)) {
			s.worker.logger.Debug("failed to update the suspension of a job", "job", s.jobID, "error", err)
			return
		}
	}
}

// unwindSuspended ends the handler that an earlier attempt at a job has left running, since that may
// hold a lock which the replay needs.
func (w *plainWorker) unwindSuspended(jobID string) {
	if earlier, found := w.suspended.Load(jobID); found {
		earlier.(*provisional).end()
	}
}

// suspendedHandler is a handler that runs on after its attempt.
type suspendedHandler struct {
	suspension *provisional
	returned   <-chan struct{}
}

func (r *plainRun) noteRunningOn(returned <-chan struct{}) {
	w := &r.worker.plain
	r.mu.Lock()
	id, handler := r.Process.ID, suspendedHandler{r.provisional, returned}
	r.mu.Unlock()
	w.runningOn.Store(id, handler)
	go func() {
		<-returned
		w.runningOn.CompareAndDelete(id, handler)
	}()
}

// unwind gives the handler some time to run its deferred functions.
func (h suspendedHandler) unwind(timeout time.Duration) {
	h.suspension.end()
	await(h.returned, timeout)
}

// awaitEarlierHandler keeps the deferred functions of an earlier attempt from undoing what this one sets up.
func (w *plainWorker) awaitEarlierHandler(a *attempt) {
	if earlier, found := w.runningOn.Load(a.Process.ID); found {
		earlier.(suspendedHandler).unwind(w.delays.timeoutOf(&a.Process))
	}
}

// awaitSuspendedHandlers is called at a shutdown, because the program may exit next.
func (w *plainWorker) awaitSuspendedHandlers(timeout time.Duration) {
	deadline := time.Now().Add(timeout)
	for _, handler := range w.runningOn.Range {
		handler.(suspendedHandler).unwind(time.Until(deadline))
	}
}
