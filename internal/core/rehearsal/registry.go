// Package rehearsal lets a Go worker replay a recorded job without a cluster, for worktest.Replay and
// for `holdfast job check`. It also has the messages between that command and the worker under check.
package rehearsal

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// Reopened returns a job's record as its next attempt would get it, even if the job has finished. It
// has a cancellation only if a worker would replay the job to clean up.
func Reopened(job registry.ProcessRecord) registry.ProcessRecord {
	if rules.CleanupMs(&job) == 0 || job.FirstStarted == nil {
		job.Runs.Cancellation = nil
	}
	job.Status = registry.ProcessStatus{State: registry.StateRunning}
	job.Disposition, job.AbandonRequest = registry.Rerunnable, nil
	job.Runs.Attempts++
	return job
}

// Backend is what a worker needs of a registry.
type Backend interface {
	registry.Registry
	registry.Queue
}

// ValueReader reads a large value of the job or of a child.
type ValueReader func(context.Context, registry.ValueLocation) (registry.JSON, error)

// Registry dispatches one recorded job, once. What the attempt writes stays in memory, and its clock
// resumes at the job's last change.
type Registry struct {
	// Backend gets the calls that do not concern the job. It must not lead to a cluster.
	Backend
	job       registry.ProcessRecord
	children  []registry.ProcessRecord
	failedJob *registry.ProcessRecord
	readValue ValueReader
	began     time.Time

	mu      sync.Mutex
	claimed bool
	events  []registry.ProcessEvent
}

var (
	_ registry.Batches = (*Registry)(nil)
	_ registry.Values  = (*Registry)(nil)
)

// New returns the registry for a history. readValue may be nil if that has no large values.
func New(h *journal.History, others Backend, readValue ValueReader) *Registry {
	events := slices.Clone(h.Events)
	for i := range events {
		// The record decides whether the handler is canceled. The event retains its sequence.
		if events[i].EventType == registry.EventCancelRequested {
			events[i].EventType = ""
		}
	}
	return &Registry{Backend: others, job: Reopened(h.Record), children: h.Children, failedJob: h.FailedJob, readValue: readValue, began: time.Now(), events: events}
}

func (r *Registry) nowMs() uint64 {
	return r.job.UpdatedAtMs + uint64(time.Since(r.began).Milliseconds())
}

// tellClock fills in the response metadata of a read.
func (r *Registry) tellClock(ctx context.Context) {
	if info := registry.OptionsFrom(ctx).Answer; info != nil {
		info.ClockMs = r.nowMs()
	}
}

// ClaimNext returns the job to the first claim for its kind. All others block.
func (r *Registry) ClaimNext(ctx context.Context, request registry.ClaimNextRequest) ([]registry.ClaimedProcess, error) {
	r.mu.Lock()
	first := !r.claimed && slices.Contains(request.Kinds, r.job.Identity.Kind)
	r.claimed = r.claimed || first
	if first && !rules.HasTurns(&r.job) { // as any claim does
		r.job.Runs.Language = request.Language
	}
	r.mu.Unlock()
	if !first {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	now := r.nowMs()
	lease := registry.ProcessLease{ProcessID: r.job.ID, Owner: request.Owner, LeaseToken: "rehearsal", FencingToken: FencingToken, ClaimedAtMs: now, ExpiresAtMs: now + request.TTLMs}
	return []registry.ClaimedProcess{{Lease: lease, Record: r.job, Attempt: r.job.Runs.Attempts}}, nil
}

// RenewProcessLease always succeeds.
func (r *Registry) RenewProcessLease(_ context.Context, lease registry.ProcessLease, ttlMs uint64) (registry.ProcessLease, error) {
	lease.ExpiresAtMs = r.nowMs() + ttlMs
	return lease, nil
}

// GetProcess also finds the children, and the job whose failure this one handles.
func (r *Registry) GetProcess(ctx context.Context, id string) (registry.ProcessRecord, error) {
	r.tellClock(ctx)
	if id == r.job.ID {
		return r.job, nil
	}
	if r.failedJob != nil && id == r.failedJob.ID {
		return *r.failedJob, nil
	}
	if i := slices.IndexFunc(r.children, func(child registry.ProcessRecord) bool { return child.ID == id }); i >= 0 {
		return r.children[i], nil
	}
	return r.Backend.GetProcess(ctx, id)
}

// ListProcesses serves the list of children that a worker reads.
func (r *Registry) ListProcesses(ctx context.Context, filter registry.ProcessListFilter, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	if filter.CausedBy != r.job.ID || filter.Status != registry.StatusAny {
		return r.Backend.ListProcesses(ctx, filter, page)
	}
	r.tellClock(ctx)
	return registry.Page[registry.ProcessRecord]{Items: r.children}, nil
}

// ListNonTerminal is empty. A worker calls it to sweep, and to read the clock.
func (r *Registry) ListNonTerminal(ctx context.Context, _ registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	r.tellClock(ctx)
	return registry.Page[registry.ProcessRecord]{}, nil
}

// EventsAfter returns the events in one page.
func (r *Registry) EventsAfter(ctx context.Context, id string, after uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	if id != r.job.ID {
		return r.Backend.EventsAfter(ctx, id, after, page)
	}
	r.tellClock(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	return registry.Page[registry.ProcessEvent]{Items: slices.Clone(r.events[min(after, uint64(len(r.events))):])}, nil
}

// CountEventsThrough finds none. The record shows a cancel request, and signals are counted only for a warning.
func (r *Registry) CountEventsThrough(context.Context, string, string, uint64) (uint64, error) {
	return 0, nil
}

// AppendEvent adds an event to the copy of the job.
func (r *Registry) AppendEvent(ctx context.Context, id string, request registry.ProcessEventAppendRequest, fence *registry.Fence) (registry.ProcessEventAppendResult, error) {
	if id != r.job.ID {
		return r.Backend.AppendEvent(ctx, id, request, fence)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	event := registry.ProcessEvent{
		ProcessID: id, Sequence: uint64(len(r.events)) + 1, EventType: request.EventType, Payload: request.Payload, Large: request.Large, OccurredAtMs: r.nowMs(),
	}
	if request.Replay != nil {
		event.ReplayKey = request.Replay.Key
	}
	if i := slices.IndexFunc(r.events, func(e registry.ProcessEvent) bool { return e.ReplayKey != "" && e.ReplayKey == event.ReplayKey }); i >= 0 {
		if !registry.EqualJSON(r.events[i].Payload, event.Payload) {
			return registry.ProcessEventAppendResult{}, registry.ErrReplayConflict
		}
		return registry.ProcessEventAppendResult{Event: r.events[i]}, nil
	}
	r.events = append(r.events, event)
	return registry.ProcessEventAppendResult{Event: event}, nil
}

// Batch applies the appends. The other operations of an attempt only end it.
func (r *Registry) Batch(ctx context.Context, operations []registry.Operation) ([]registry.OperationAnswer, error) {
	answers := make([]registry.OperationAnswer, len(operations))
	for i, op := range operations {
		if write, ok := op.(operation.AppendEvent); ok {
			result, err := r.AppendEvent(ctx, write.ProcessID, write.Request, write.Fence)
			if err != nil {
				return nil, err
			}
			answers[i].Append = &result
		}
	}
	return answers, nil
}

// ReadValue implements [registry.Values].
func (r *Registry) ReadValue(ctx context.Context, at registry.ValueLocation) (registry.JSON, error) {
	if r.readValue == nil {
		return nil, rules.LargeValueUnsupported(at.ProcessID)
	}
	return r.readValue(ctx, at)
}

// StoreValue is rejected, because nothing could read the value again.
func (r *Registry) StoreValue(context.Context, registry.JSON) (registry.LargeValue, error) {
	return registry.LargeValue{}, rules.RejectedByCheck("an upload")
}

// RecordFirstStarted changes nothing.
func (r *Registry) RecordFirstStarted(context.Context, string, registry.ProcessStarted, *registry.Fence) (registry.ProcessRecord, error) {
	return r.job, nil
}

// UpdateProcess changes nothing.
func (r *Registry) UpdateProcess(context.Context, string, registry.ProcessUpdate) (registry.ProcessRecord, error) {
	return r.job, nil
}

// CompleteProcess changes nothing.
func (r *Registry) CompleteProcess(context.Context, string, registry.ProcessAwaitOutput, *registry.Fence) (registry.ProcessRecord, error) {
	return r.job, nil
}

// CompleteProcessLease changes nothing.
func (r *Registry) CompleteProcessLease(context.Context, registry.ProcessLeaseCompletion) error {
	return nil
}

// ReleaseForRetry changes nothing.
func (r *Registry) ReleaseForRetry(context.Context, registry.ProcessLeaseCompletion, registry.Retry) error {
	return nil
}

// Park changes nothing.
func (r *Registry) Park(context.Context, registry.ProcessLeaseCompletion, registry.Parking) error {
	return nil
}
