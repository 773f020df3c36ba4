package work

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// eventWatcher is a registry that can stream events.
type eventWatcher interface {
	WatchEvents(registry.EventWatch) *client.EventWatch
}

var _ eventWatcher = (*client.Client)(nil)

// eventAwaiter is a registry that can wait for an event, such as the one in memory.
type eventAwaiter interface {
	AwaitEvent(ctx context.Context, processID, eventType string, after uint64) (registry.ProcessEvent, error)
}

// watchDelay is how long a run lasts before its events are watched. Short runs
// look for requests only once, when they start.
const watchDelay = 100 * time.Millisecond

// followRequests interrupts a run when somebody asks to cancel or abandon its
// process, until it has finished. It looks for both each time a renewal is due. A
// watch reports requests to cancel at once.
func (w *Worker) followRequests(ctx context.Context, run *Run, finished <-chan struct{}) {
	interval := w.leaseTTL / 3
	watcher, streams := w.registry.(eventWatcher)
	awaiter, awaits := w.registry.(eventAwaiter)
	var first time.Duration
	if streams { // a watch costs a round trip, which short runs are spared
		first = min(watchDelay, interval)
		select {
		case <-finished:
			return
		case <-time.After(first):
		}
	}
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	watching.Go(func() { <-finished; cancel() })
	if streams || awaits {
		watching.Go(func() { w.watchCancelRequest(ctx, watcher, awaiter, run) })
	}
	for wait := interval - first; retry.Sleep(ctx, wait); wait = interval {
		if err := w.checkRequests(ctx, run); err != nil && ctx.Err() == nil {
			w.logger.Debug("looking for requests failed", "job", run.granted.ProcessID, "error", err)
		}
	}
}

func (w *Worker) watchCancelRequest(ctx context.Context, watcher eventWatcher, awaiter eventAwaiter, run *Run) {
	var event registry.ProcessEvent
	var err error
	if watcher != nil {
		watch := watcher.WatchEvents(registry.EventWatch{
			ProcessID: run.granted.ProcessID, EventType: registry.EventCancelRequested, After: registry.EventCursor{Life: run.process.Life},
		})
		defer watch.Close()
		event, err = watch.Next(ctx)
	} else {
		event, err = awaiter.AwaitEvent(ctx, run.granted.ProcessID, registry.EventCancelRequested, 0)
	}
	if err == nil {
		run.interrupt(ErrCancelRequested, func() { run.cancelling = cancelReason(event) })
	} else if ctx.Err() == nil {
		w.logger.Debug("watching for requests failed", "job", run.granted.ProcessID, "error", err)
	}
}

// checkRequests interrupts a run if its process has ended or there is a
// request.
func (w *Worker) checkRequests(ctx context.Context, run *Run) error {
	record, err := w.registry.GetProcess(ctx, run.granted.ProcessID)
	gone := errors.Is(err, registry.ErrNotFound)
	if err != nil && !gone {
		return err
	}
	switch {
	case gone || record.Status.State.Terminal() || record.Life != run.process.Life:
		// After a pause the lease has run out, which let the others end the process.
		// Err reads the clock, and then ErrLeaseLost is the cause.
		if run.lease.Err() == nil {
			run.interrupt(ErrProcessEnded, func() { run.ended = true })
		}
		return nil
	case record.AbandonRequest != nil:
		run.interrupt(ErrAbandonRequested, func() { run.abandoning = reasonOf(record.AbandonRequest) })
	}
	if _, known := run.CancelRequested(); known {
		return nil
	}
	reason, err := w.findCancelRequest(ctx, record.ID)
	if reason != nil {
		run.interrupt(ErrCancelRequested, func() { run.cancelling = reason })
	}
	return err
}

func reasonOf(request *registry.AbandonRequest) *string {
	if request.Reason == nil {
		return new(string)
	}
	return request.Reason
}

// findCancelRequest returns the reason of the first request to cancel a
// process, or nil if there is none. It reads the events only if there is one.
func (w *Worker) findCancelRequest(ctx context.Context, processID string) (*string, error) {
	count, err := w.registry.CountEventsThrough(ctx, processID, registry.EventCancelRequested, math.MaxUint64)
	if err != nil || count == 0 {
		return nil, err
	}
	events := registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return w.registry.EventsAfter(ctx, processID, 0, page)
	})
	for event, err := range events {
		if err != nil {
			return nil, err
		}
		if event.EventType == registry.EventCancelRequested {
			return cancelReason(event), nil
		}
	}
	return nil, nil
}

// cancelReason returns the reason, or an empty string. Anybody may write the
// payload, so it may have no reason.
func cancelReason(event registry.ProcessEvent) *string {
	var payload struct{ Reason string }
	_ = json.Unmarshal(event.Payload, &payload)
	return &payload.Reason
}
