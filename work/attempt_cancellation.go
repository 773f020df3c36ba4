package work

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

// eventWatcher is a registry that can stream events.
type eventWatcher interface {
	WatchEvents(registry.EventWatch) *client.EventWatch
}

var _ eventWatcher = (*client.Client)(nil)

// eventAwaiter is a registry that can block until an event arrives, such as the in-memory one.
type eventAwaiter interface {
	AwaitEvent(ctx context.Context, processID, eventType string, after uint64) (registry.ProcessEvent, error)
}

// followDelay is how long a handler runs before followRequests is called. A watch costs a round trip,
// which short attempts can skip.
func (w *Worker) followDelay() time.Duration {
	if _, streams := w.registry.(eventWatcher); streams {
		return min(leasing.WatchDelay, w.leaseTTL/3)
	}
	return 0
}

// followRequests interrupts an attempt when a cancel or abandon request arrives, until finished is
// closed. It polls for both at the lease renewal interval; a watch also delivers cancel requests
// immediately.
func (w *Worker) followRequests(ctx context.Context, a *attempt, finished <-chan struct{}) {
	if hasHappened(finished) {
		return
	}
	interval := w.leaseTTL / 3
	watcher, streams := w.registry.(eventWatcher)
	awaiter, awaits := w.registry.(eventAwaiter)
	defer a.watchLease()()
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	watching.Go(func() { <-finished; cancel() })
	if streams || awaits {
		watching.Go(func() { w.watchCancelRequests(ctx, watcher, awaiter, a) })
	}
	for wait := interval - w.longestFollowDelay(); retry.Sleep(ctx, wait); wait = interval {
		if err := w.checkRequests(ctx, a); err != nil && ctx.Err() == nil {
			w.logger.Debug("failed to check for cancel and abandon requests", "job", a.Granted.ProcessID, "error", err)
		}
	}
}

// watchCancelRequests keeps watching after a request, because a forced one may follow.
func (w *Worker) watchCancelRequests(ctx context.Context, watcher eventWatcher, awaiter eventAwaiter, a *attempt) {
	var event registry.ProcessEvent
	next := func() (registry.ProcessEvent, error) {
		return awaiter.AwaitEvent(ctx, a.Granted.ProcessID, registry.EventCancelRequested, event.Sequence)
	}
	if watcher != nil {
		watch := watcher.WatchEvents(registry.EventWatch{
			ProcessID: a.Granted.ProcessID, EventType: registry.EventCancelRequested, After: registry.EventCursor{Life: a.Process.Life},
		})
		defer watch.Close()
		next = func() (registry.ProcessEvent, error) { return watch.Next(ctx) }
	}
	var err error
	for event, err = next(); err == nil; event, err = next() {
		a.NoteCancelRequest(&event)
	}
	if ctx.Err() == nil {
		w.logger.Debug("failed to watch for cancel requests", "job", a.Granted.ProcessID, "error", err)
	}
}

// NoteCancelRequest interrupts the attempt. A forced request has already finished the job.
func (a *attempt) NoteCancelRequest(event *registry.ProcessEvent) {
	a.interrupt(ErrCancelRequested, func() {
		a.requested.Cancel = cmp.Or(a.requested.Cancel, cancelReason(*event))
		a.ended = a.ended || rules.ForcedCancel(event.ProcessID, event.ReplayKey)
	})
}

// checkRequests interrupts an attempt if its job has finished, or has a cancel or abandon request.
func (w *Worker) checkRequests(ctx context.Context, a *attempt) error {
	record, err := w.registry.GetProcess(ctx, a.Granted.ProcessID)
	gone := errors.Is(err, registry.ErrNotFound)
	if err != nil && !gone {
		return err
	}
	if gone || record.Status.State.Terminal() || record.Life != a.Process.Life {
		// If this worker was paused, its lease has expired, which allowed another to finish the
		// job. Err checks the clock, and makes ErrLeaseLost the cause in that case.
		if a.Lease.Err() == nil {
			a.interrupt(ErrProcessEnded, func() { a.ended = true })
		}
		return nil
	}
	a.noteRequests(jobs.StopOf(&record)) // a cancel request has no event if the log is full
	if a.stopRequests().Cancel != nil {
		return nil
	}
	// A request that was stored before format 3 has only its event. Counting spares most jobs a read
	// of their log.
	count, err := w.registry.CountEventsThrough(ctx, record.ID, registry.EventCancelRequested, math.MaxUint64)
	if err != nil || count == 0 {
		return err
	}
	for event, err := range jobs.Events(ctx, w.registry, record.ID, 0) {
		if err != nil {
			return err
		}
		if event.EventType == registry.EventCancelRequested {
			a.noteRequests(jobs.Stop{Cancel: cancelReason(event)})
			break
		}
	}
	return nil
}

// noteRequests interrupts the attempt if there is a request. The first reason of a cancellation stays.
func (a *attempt) noteRequests(stop jobs.Stop) {
	if stop.Abandon != nil {
		a.interrupt(ErrAbandonRequested, func() { a.requested.Abandon = stop.Abandon })
	}
	if stop.Cancel != nil {
		a.interrupt(ErrCancelRequested, func() { a.requested.Cancel = cmp.Or(a.requested.Cancel, stop.Cancel) })
	}
}

// cancelReason returns the reason of a cancel request. Any client can write the payload, so the
// reason may be missing, and is then empty.
func cancelReason(event registry.ProcessEvent) *string {
	var payload struct{ Reason string }
	_ = json.Unmarshal(event.Payload, &payload)
	return &payload.Reason
}

// maxPostponement is a tenth of the polling interval, because only polling finds an abandon request.
func (w *Worker) maxPostponement() time.Duration { return w.leaseTTL / 30 }

// longestFollowDelay is how much of the first polling interval may pass before followRequests is called.
func (w *Worker) longestFollowDelay() time.Duration {
	delay := w.followDelay()
	if delay == 0 {
		return delay
	}
	return min(delay+w.maxPostponement(), w.leaseTTL/3)
}
