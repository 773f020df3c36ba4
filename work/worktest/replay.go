package worktest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// Report is the result of a [Replay].
type Report struct {
	// Repeated lists the steps and waits that are not in the journal, although the job had passed the
	// point at which the handler now calls them. They were renamed or added, and would run.
	Repeated []string
	// Unused lists the recorded steps and waits that the handler did not ask for.
	Unused []string
	// Next lists the steps and waits with which the job would resume. They are not errors.
	Next []string
	// Returned is the handler's error. It is [work.ErrWaiting] if the job would resume or wait.
	Returned error

	// code is that of the recorded job's last failure, and returnedCode that of Returned.
	code, returnedCode string
	// canceled means that the recorded job was asked to clean up.
	canceled bool
	// recordedVersion is the handler version of the job, and declaredVersion that of the handler.
	recordedVersion, declaredVersion uint32
}

// Err returns an error that names every problem, or nil if the handler fits the journal. An error of
// the handler is a problem, unless the recorded job's last failure had the same code, or the job was
// cleaning up after a cancel request.
func (r Report) Err() error {
	var problems []error
	if r.declaredVersion < r.recordedVersion {
		problems = append(problems, fmt.Errorf("the handler would never get the job, which has version %d: declare at least that with work.HandlerVersion", r.recordedVersion))
	}
	for _, step := range r.Repeated {
		problems = append(problems, fmt.Errorf("step %q would run, although the job has passed it: keep its old name, or branch on run.HandlerVersion()", step))
	}
	for _, step := range r.Unused {
		problems = append(problems, fmt.Errorf("the handler does not ask for the recorded step %q", step))
	}
	if r.Returned != nil && !errors.Is(r.Returned, work.ErrWaiting) && r.returnedCode != r.code && !r.canceled {
		problems = append(problems, fmt.Errorf("the handler fails: %w", r.Returned))
	}
	return errors.Join(problems...)
}

// Replay runs a handler against the journal of a real job, to check a change before it is deployed.
// history is the output of `holdfast job history ID --output json`, and setup registers the
// handlers as for [Run].
//
// No step's function is called. A step in [Report.Repeated] returns a zero value, so that the handler
// can reach the later ones; the calls inside a step that has not finished are not checked. Code
// outside of steps runs as usual. No child runs either: the history has the results of those that were
// spawned, and a new one is reported like a new step. [work.Run.HandlerVersion] is that of the recorded job.
func Replay(t *testing.T, history []byte, setup func(w *work.Worker), opts ...work.WorkerOption) Report {
	t.Helper()
	var h journal.History
	history, err := userinput.Decode(history)
	if err == nil {
		err = json.Unmarshal(history, &h)
	}
	if err == nil && h.Record.ID == "" {
		err = errors.New("it has no record")
	}
	if err != nil {
		t.Fatalf("the history is not the output of `holdfast job history ID --output json`: %v", err)
	}
	var report Report
	synctest.Test(t, func(t *testing.T) {
		r, err := newRehearsal(t.Context(), &h)
		if err != nil {
			t.Fatalf("loading the history of job %q: %v", h.Record.ID, err)
		}
		var handlers sync.WaitGroup
		quiet := work.WithLogger(slog.New(slog.DiscardHandler))
		w := work.NewWorker(r, slices.Concat(options(t.Output(), &handlers), []work.WorkerOption{quiet}, opts)...)
		setup(w)
		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		defer stop()
		r.stop = stop
		err = w.Run(ctx)
		handlers.Wait()
		synctest.Wait()
		report = r.report
		if err != nil || !r.returned {
			t.Fatalf("no handler for kind %q has returned: %v", h.Record.Identity.Kind, errors.Join(err, ctx.Err()))
		}
	})
	return report
}

// rehearsal is a registry that holds a copy of one job, and shows the records of its children.
type rehearsal struct {
	*memory.Registry
	job      registry.ProcessRecord
	children []registry.ProcessRecord
	stop     func()

	mu       sync.Mutex
	returned bool
	report   Report
}

var _ journal.DryRun = (*rehearsal)(nil)

func newRehearsal(ctx context.Context, h *journal.History) (*rehearsal, error) {
	hasLargeResult := func(child registry.ProcessRecord) bool { return child.LargeResult != nil }
	hasLargeStep := func(e registry.ProcessEvent) bool { return e.Large != nil && e.Semantics.Terminal == nil }
	if h.Record.LargeInput != nil || slices.ContainsFunc(h.Events, hasLargeStep) || slices.ContainsFunc(h.Children, hasLargeResult) {
		return nil, errors.New("it only refers to the job's large values: record a job whose inputs and results are under 1 MiB")
	}
	// Timers and backoffs count from the times of their events, so the clock follows the history.
	began, baseMs := time.Now(), h.Record.CreatedAtMs
	if len(h.Events) > 0 {
		baseMs = min(baseMs, h.Events[0].OccurredAtMs)
	}
	r := &rehearsal{job: h.Record, children: h.Children, Registry: memory.New(memory.WithClock(func() uint64 { return baseMs + uint64(time.Since(began).Milliseconds()) }))}
	r.report.code, r.report.canceled = rules.FailureCode(&h.Record), r.cleansUp()
	_, err := work.Submit(ctx, r.Registry, h.Record.Identity.Kind, nil, work.ID(h.Record.ID))
	for _, event := range h.Events {
		if err != nil || journal.Parse(&event) == nil {
			continue
		}
		request := registry.ProcessEventAppendRequest{EventType: event.EventType, Payload: event.Payload}
		baseMs = event.OccurredAtMs
		if event.ReplayKey != "" {
			request.Replay = &registry.Replay{Key: event.ReplayKey}
		}
		_, err = r.AppendEvent(ctx, h.Record.ID, request, nil)
	}
	baseMs = max(baseMs, h.Record.UpdatedAtMs)
	return r, err
}

// ClaimNext gives the handler the recorded job's input, policy and past, as its next attempt.
func (r *rehearsal) ClaimNext(ctx context.Context, request registry.ClaimNextRequest) ([]registry.ClaimedProcess, error) {
	r.mu.Lock()
	r.report.recordedVersion = r.job.Runs.HandlerVersion
	r.report.declaredVersion = rules.VersionFor(request.HandlerVersions, r.job.Identity.Kind)
	r.mu.Unlock()
	claims, err := r.Registry.ClaimNext(ctx, request)
	for i := range claims {
		claims[i].Record, claims[i].Attempt = r.asRecorded(claims[i].Record), r.job.Runs.Attempts+1
	}
	return claims, err
}

// RecordFirstStarted returns the record that the handler sees.
func (r *rehearsal) RecordFirstStarted(ctx context.Context, id string, started registry.ProcessStarted, fence *registry.Fence) (registry.ProcessRecord, error) {
	record, err := r.Registry.RecordFirstStarted(ctx, id, started, fence)
	return r.asRecorded(record), err
}

// GetProcess also finds the children. They are not registered, so that no worker can claim them.
func (r *rehearsal) GetProcess(ctx context.Context, id string) (registry.ProcessRecord, error) {
	if i := slices.IndexFunc(r.children, func(child registry.ProcessRecord) bool { return child.ID == id }); i >= 0 {
		return r.children[i], nil
	}
	record, err := r.Registry.GetProcess(ctx, id)
	if r.cleansUp() {
		record.Runs.Cancellation = r.job.Runs.Cancellation
	}
	return record, err
}

// ListProcesses serves the list of children that a worker reads.
func (r *rehearsal) ListProcesses(ctx context.Context, filter registry.ProcessListFilter, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	if filter.CausedBy == r.job.ID && filter.Status == registry.StatusAny {
		return registry.Page[registry.ProcessRecord]{Items: r.children}, nil
	}
	return r.Registry.ListProcesses(ctx, filter, page)
}

// cleansUp reports whether a worker would replay the job with a canceled context.
func (r *rehearsal) cleansUp() bool {
	return r.job.Runs.Cancellation != nil && r.job.Policy.CleanupMs > 0 && r.job.FirstStarted != nil
}

func (r *rehearsal) asRecorded(record registry.ProcessRecord) registry.ProcessRecord {
	job := &r.job
	record.Input, record.Policy, record.LimitKeys, record.Provenance = job.Input, job.Policy, job.LimitKeys, job.Provenance
	record.CreatedAtMs, record.Runs, record.PastLives, record.Parent = job.CreatedAtMs, job.Runs, job.PastLives, job.Parent
	if r.cleansUp() {
		record.FirstStarted = job.FirstStarted
	} else {
		record.Runs.Cancellation = nil // the handler would not be called
	}
	return record
}

// WouldRun implements [journal.DryRun].
func (r *rehearsal) WouldRun(name string, early bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	// Zero values can keep a loop going forever, so the list has a limit.
	if (early || r.job.Status.State == registry.StateCompleted) && len(r.report.Repeated) < registry.MaxPreviewed {
		r.report.Repeated = append(r.report.Repeated, name)
		return true
	}
	if !slices.Contains(r.report.Next, name) {
		r.report.Next = append(r.report.Next, name)
	}
	return false
}

// Returned implements [journal.DryRun].
func (r *rehearsal) Returned(unused []string, code string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report.Repeated = slices.Compact(slices.Sorted(slices.Values(r.report.Repeated)))
	r.report.Unused, r.report.Returned, r.report.returnedCode, r.returned = unused, err, code, true
	r.stop()
}
