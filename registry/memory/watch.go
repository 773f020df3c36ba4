package memory

import (
	"context"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// AwaitEvent waits for the first event of a type whose sequence number is greater than after, like
// the client method of the same name. Workers use it to learn of cancellation requests immediately.
// It returns NotFound for an unknown process, or the context's error.
func (r *Registry) AwaitEvent(ctx context.Context, processID, eventType string, after uint64) (registry.ProcessEvent, error) {
	if err := rules.ValidateContext(ctx); err != nil {
		return registry.ProcessEvent{}, err
	}
	changed := make(chan struct{}, 1)
	defer r.log.watches.add(processID, changed)()
	for {
		// Each attempt awaits a cancel request, which must not cost a read of a long journal.
		if count, err := r.CountEventsThrough(ctx, processID, eventType, registry.MaxEventSequence); count > 0 || err != nil {
			from := after
			for event, err := range registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
				return r.EventsAfter(ctx, processID, from, page)
			}) {
				if err != nil || event.EventType == eventType {
					return event, err
				}
				after = event.Sequence
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return registry.ProcessEvent{}, ctx.Err()
		}
	}
}

// watches notifies callers of changes to the processes that they follow.
type watches struct {
	mu        sync.Mutex
	byProcess map[string]map[chan struct{}]bool
}

func (w *watches) add(processID string, changed chan struct{}) (remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byProcess == nil {
		w.byProcess = make(map[string]map[chan struct{}]bool)
	}
	if w.byProcess[processID] == nil {
		w.byProcess[processID] = make(map[chan struct{}]bool)
	}
	w.byProcess[processID][changed] = true
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.byProcess[processID], changed)
		if len(w.byProcess[processID]) == 0 {
			delete(w.byProcess, processID)
		}
	}
}

func (w *watches) wake(changes []registry.ProcessChange) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, change := range changes {
		for changed := range w.byProcess[change.ProcessID] {
			select {
			case changed <- struct{}{}:
			default:
			}
		}
	}
}
