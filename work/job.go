package work

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
)

// Job is a snapshot of a job at the time it was read.
type Job struct {
	// ID identifies the job, and Kind selects its handler.
	ID, Kind string
	// State is [registry.StateRunning] until the job has finished, even while it waits for a
	// worker.
	State registry.ProcessState
	// Code is the failure code with which the job finished: see [Failure]. While the job runs, it
	// is the code of the last failed attempt, or of a step that is being retried. [List] can filter
	// by it.
	Code string
	// Input is the JSON input given to [Submit], and Labels holds the labels set with [Label].
	Input  registry.JSON
	Labels map[string]string
	// LargeInput is set instead of Input if that is in the value store: see [registry.Values].
	LargeInput *registry.LargeValue `json:",omitempty"`
	// SubmittedAt, StartedAt and EndedAt are on the cluster's clock. StartedAt is when a worker
	// first started the job, and EndedAt when the job finished; each is zero until then.
	SubmittedAt, StartedAt, EndedAt time.Time
	// Runs holds the job's attempts and failures, and the reason why it is waiting.
	Runs registry.ProcessRuns
	// LimitKeys are the keys set with [LimitKeys]. HeldBackBy lists those that throttle the job
	// because they are at their limit or paused; [Submit] does not report them.
	LimitKeys, HeldBackBy []string
	// PastLives describes the most recent earlier generations, after each of which the job
	// continued as new, or was continued or restarted. The times and Runs above belong to the current generation.
	PastLives []registry.PastLife
	// Descendants counts the jobs that it has spawned, and theirs in turn, except [Detached] ones. It
	// is nil if there are none.
	Descendants *registry.TreeCounts `json:",omitempty"`
	// SerialWait names the jobs for which this one is waiting because of [Serial], or is nil. [Submit]
	// does not report it.
	SerialWait *registry.SerialWait `json:",omitempty"`
	// Usage is what the job's steps have been charged, and TreeUsage adds that of its Descendants. Budgets
	// lists those that it shares, nearest first; [Submit] does not report them.
	Usage, TreeUsage Units                   `json:",omitempty"`
	Budgets          []registry.BudgetStatus `json:",omitempty"`
	// Duplicate means that [Submit] merged the submission into this job, which already held its
	// [Unique] or [Debounce] key.
	Duplicate bool `json:",omitempty"`
	// Progress is the latest value passed to [Run.Progress], or nil. Only [Status] and [Watch] set
	// it.
	Progress registry.JSON
	// View says whether the job is queued, running or waiting, on which worker, and for what. Only
	// [Status], [Watch] and [List] set it.
	View *registry.ProcessView `json:",omitempty"`
}

func jobOf(record registry.ProcessRecord) Job {
	job := Job{
		ID: record.ID, Kind: record.Identity.Kind, State: record.Status.State, Runs: record.Runs,
		Code: rules.FailureCode(&record), Input: journal.Input(record.Input),
		SubmittedAt: timeOf(record.CreatedAtMs), LimitKeys: record.LimitKeys, HeldBackBy: record.HeldBackBy, PastLives: record.PastLives,
		Descendants: record.Descendants, SerialWait: record.SerialWait, View: record.View, Budgets: record.Budgets,
	}
	if usage := record.Runs.Usage; usage != nil {
		job.Usage, job.TreeUsage = unitsOf(usage.Own), unitsOf(usage.Tree)
	}
	if record.LargeInput != nil {
		job.Input, job.LargeInput = nil, record.LargeInput
	}
	if job.State.Terminal() {
		// A custom registry may tell only when the record was last changed.
		job.EndedAt = timeOf(cmp.Or(record.EndedAtMs, record.UpdatedAtMs))
	}
	if record.FirstStarted != nil {
		job.StartedAt = timeOf(record.FirstStarted.StartedAtMs)
	}
	if len(record.Policy.Labels) > 0 {
		job.Labels = labelMap(record.Policy.Labels)
	}
	return job
}

// timeOf converts milliseconds on the cluster's clock to a time, and 0 to the zero time.
func timeOf(ms uint64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(ms)).UTC()
}

// The event types in a job's event log. All signals share one type, as does all progress, so that
// no name has to be declared before it is used.
const (
	// EventStep is an entry in the job's journal, such as the result of a step.
	EventStep = rules.EventStep
	// EventProgress is a value passed to [Run.Progress].
	EventProgress = rules.EventProgress
	// EventSignal is a value sent with [Signal], or an [Answer].
	EventSignal = rules.EventSignal
)

// Status returns the current state of a job, including its progress. It returns
// [registry.ErrNotFound] if the job does not exist.
func Status(ctx context.Context, r registry.Registry, id string) (Job, error) {
	if err := present(ctx, "registry", r); err != nil {
		return Job{}, err
	}
	record, err := getJob(registry.WithView(ctx), r, id)
	if err != nil {
		return Job{}, err
	}
	job := jobOf(record)
	if job.View != nil {
		job.Progress = job.View.Progress
		return job, nil
	}
	job.Progress, err = lastProgress(ctx, r, id) // a custom registry may have no views
	return job, err
}

// List iterates over the jobs that match filter, without their progress. It handles pagination, and
// stops after the first error. The zero filter selects the jobs that have not finished.
func List(ctx context.Context, r registry.Registry, filter registry.ProcessListFilter) iter.Seq2[Job, error] {
	return func(yield func(Job, error) bool) {
		if err := present(ctx, "registry", r); err != nil {
			yield(Job{}, err)
			return
		}
		for record, err := range registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
			return r.ListProcesses(registry.WithoutLocks(registry.WithView(ctx)), filter, page)
		}) {
			if !yield(jobOf(record), err) {
				return
			}
		}
	}
}

// Watch yields a job, including its progress, and yields it again whenever it changes, until it has
// finished. It polls about once a second, so it may miss short-lived states.
func Watch(ctx context.Context, r registry.Registry, id string) iter.Seq2[Job, error] {
	return func(yield func(Job, error) bool) {
		var last Job
		if err := present(ctx, "registry", r); err != nil {
			yield(Job{}, err)
			return
		}
		err := poll(ctx, func() (end bool, err error) {
			job, err := Status(ctx, r, id)
			if err != nil {
				return false, err
			}
			changed := !reflect.DeepEqual(job, last)
			last = job
			return changed && !yield(job, nil) || job.State.Terminal(), nil
		})
		if err != nil {
			yield(Job{}, err)
		}
	}
}

func lastProgress(ctx context.Context, r registry.Registry, id string) (registry.JSON, error) {
	event, err := lastEvent(ctx, r, id, EventProgress, func(registry.ProcessEvent) bool { return true })
	if event == nil {
		return nil, err
	}
	return event.Payload, nil
}

// lastEvent returns the newest event of a type for which wanted is true, or nil. It searches
// growing suffixes of the event log.
func lastEvent(ctx context.Context, r registry.Registry, id, eventType string, wanted func(registry.ProcessEvent) bool) (*registry.ProcessEvent, error) {
	count, err := r.CountEventsThrough(ctx, id, eventType, registry.MaxEventSequence)
	if err != nil || count == 0 {
		return nil, err
	}
	for limit := uint64(16); ; limit *= 16 {
		var last *registry.ProcessEvent
		for event, err := range registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return r.RecentEvents(registry.WithLargeValues(ctx), id, limit, page)
		}) {
			if err != nil {
				return nil, err
			}
			if event.EventType == eventType && wanted(event) {
				last = &event
			}
		}
		if last != nil || limit > registry.MaxEventSequence {
			return last, nil
		}
	}
}

// Failure is the error that [Await] returns for a job that finished without a result.
type Failure struct {
	// JobID is the ID of the job.
	JobID string
	// State is [registry.StateFailed], [registry.StateCancelled] or [registry.StateAbandoned].
	State registry.ProcessState
	// Code is machine-readable: the code given to [Fail] or [Code], or a constant such as
	// [FailurePanic]. Message is human-readable.
	Code, Message string
}

func (f *Failure) Error() string {
	text := fmt.Sprintf("job `%s` is %s", f.JobID, f.State)
	for _, part := range []string{f.Code, f.Message} {
		if part != "" {
			text += ": " + part
		}
	}
	return text
}

// Await blocks until a job has finished, and returns its result decoded into T. Only ctx limits the
// wait. Inside a handler, use [Spawn] or [AwaitChild], which do not hold a worker.
//
// A number in an interface value is a float64, and an integer that this would round is an error.
//
// Errors: [*Failure] if the job did not succeed, [registry.ErrNotFound].
func Await[T any](ctx context.Context, r registry.Registry, id string) (T, error) {
	output, large, err := awaitEnd(ctx, r, id)
	if err == nil && large != nil {
		output.Value, err = awaitLargeResult(ctx, r, *large)
	}
	if err != nil {
		var none T
		return none, err
	}
	return resultOf[T](id, output)
}

// AwaitTree blocks until a job and all jobs that it has spawned have finished, except [Detached] ones,
// and returns the job. It returns no error for a job that did not succeed.
//
// Errors: [registry.ErrNotFound].
func AwaitTree(ctx context.Context, r registry.Registry, id string) (job Job, err error) {
	if _, _, err := awaitEnd(ctx, r, id); err != nil {
		return Job{}, err
	}
	err = poll(ctx, func() (end bool, err error) {
		record, err := getJob(ctx, r, id)
		if isOutage(r, err) {
			return false, nil
		}
		job = jobOf(record)
		return job.State.Terminal() && (job.Descendants == nil || job.Descendants.Running == 0), err
	})
	return job, err
}

// resultOf decodes the result of a finished job.
func resultOf[T any](id string, output registry.ProcessAwaitOutput) (T, error) {
	var value T
	if output.Kind != registry.OutputSuccess {
		return value, &Failure{JobID: id, State: output.Kind.State(), Code: output.Code, Message: output.Message}
	}
	if err := json.Unmarshal(output.Value, &value); err != nil {
		return value, fmt.Errorf("cannot decode the result of job `%s` into %T: %w", id, value, err)
	}
	if rounded := valuecheck.RoundingIn(reflect.TypeFor[T](), output.Value); rounded != "" {
		return *new(T), fmt.Errorf("the result of job `%s` %s, or use json.RawMessage", id, rounded)
	}
	return value, nil
}

// longestPoll is the maximum interval between two polls of a job.
const longestPoll = time.Second

// awaitEnd returns the output of a job once it has one. large is set if its value is a placeholder.
func awaitEnd(ctx context.Context, r registry.Registry, id string) (output registry.ProcessAwaitOutput, large *registry.ValueLocation, err error) {
	if err := present(ctx, "registry", r); err != nil {
		return output, nil, err
	}
	if c, ok := r.(interface {
		AwaitTerminal(ctx context.Context, processID string) (registry.ProcessAwaitOutput, error)
	}); ok {
		watching, stop := cancelIfLock(ctx, r, id)
		defer stop()
		output, err = c.AwaitTerminal(watching, id)
		if cause := context.Cause(watching); jobs.NamesLock(cause) {
			return output, nil, cause
		}
		if errors.Is(err, registry.ErrNotFound) {
			// This error also names the job into which the submission was merged.
			if _, explained := getJob(ctx, r, id); errors.Is(explained, registry.ErrNotFound) {
				err = explained
			}
		}
		if !errors.Is(err, registry.ErrUnsupported) { // as for a large result
			return output, nil, err
		}
	}
	err = poll(ctx, func() (end bool, err error) {
		record, err := getJob(jobs.Awaiting(ctx, id), r, id)
		if isOutage(r, err) {
			return false, nil
		}
		if err == nil && record.Status.State.Terminal() {
			output, large, end = *record.Status.AwaitOutput, largeResultOf(&record), true
		}
		return end, err
	})
	return output, large, err
}

// cancelIfLock returns a context that is canceled with the registry's error if id names a lock, for
// which a watch would wait forever. The read is delayed, so that awaiting a short job costs no call.
func cancelIfLock(ctx context.Context, r registry.Registry, id string) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(longestPoll, func() {
		err := poll(ctx, func() (end bool, err error) {
			_, err = getJob(registry.WithAnswerInfo(ctx, nil), r, id)
			if isOutage(r, err) {
				return false, nil
			}
			return true, err
		})
		if jobs.NamesLock(err) {
			cancel(err)
		}
	})
	return ctx, func() {
		timer.Stop()
		cancel(nil)
	}
}

// isOutage reports whether err is no reason to stop waiting for a job.
func isOutage(r registry.Registry, err error) bool { return retry.Unavailable(err) && !isClosed(r) }

// poll calls look until it reports end or an error, backing off to once a second.
func poll(ctx context.Context, look func() (end bool, err error)) error {
	for wait := time.Millisecond; ; wait = min(2*wait, longestPoll) {
		if end, err := look(); end || err != nil {
			return err
		}
		if !retry.Sleep(ctx, wait) {
			return ctx.Err()
		}
	}
}

// Signal sends a named value to a job, which receives it with [OnSignal]. The signal is buffered
// until the job waits for it.
//
// Errors: [registry.ErrNotFound], and [registry.ErrTerminal] if the job has finished.
func Signal(ctx context.Context, r registry.Registry, id, name string, value any) error {
	text, err := encodeWhole("value", value)
	if err = cmp.Or(present(ctx, "registry", r), rules.ValidateUTF8("name", name), err); err != nil {
		return err
	}
	if outbox, ok := r.(jobs.Outbox); ok {
		return outbox.WriteSignal(ctx, id, name, text)
	}
	if err := checkRunning(ctx, r, id); err != nil {
		return err
	}
	return appendEntry(ctx, r, id, &journal.Entry{Kind: journal.KindSignal, Name: name, Value: text})
}

// appendEntry appends a signal or an answer, which need no lease.
func appendEntry(ctx context.Context, r registry.Registry, id string, entry *journal.Entry) error {
	request, err := entry.Request()
	if err != nil {
		return invalid("value", "cannot encode value as JSON: %v", err)
	}
	_, err = r.AppendEvent(registry.WithoutLocks(ctx), id, request, nil)
	if errors.Is(err, registry.ErrLifeEnded) || errors.Is(err, registry.ErrAlreadyExists) {
		return nil // a retry has found the write applied, to an earlier generation
	}
	return err
}

func checkRunning(ctx context.Context, r registry.Registry, id string) error {
	record, err := getJob(ctx, r, id)
	if err != nil {
		return err
	}
	return jobs.CheckReceives(&record)
}

// Cancel requests the cancellation of a job, and does not wait for it. If the job is running, its
// handler's context is canceled with the cause [ErrCancelRequested]. The job finishes as cancelled,
// unless the handler succeeds anyway and no [Do] or wait was interrupted. The jobs that it has spawned
// are canceled too; [AwaitTree] waits for them all.
//
// Errors: [registry.ErrNotFound], and [registry.ErrTerminal] if the job has finished.
func Cancel(ctx context.Context, r registry.Registry, id, reason string) error {
	if err := cmp.Or(present(ctx, "registry", r), rules.ValidateUTF8("reason", reason)); err != nil {
		return err
	}
	_, err := r.AppendEvent(registry.WithoutLocks(ctx), id, registry.CancelRequest(id, &reason), nil)
	return err
}

// getJob reads a job, whose input or result may be a placeholder.
func getJob(ctx context.Context, r registry.Registry, id string) (registry.ProcessRecord, error) {
	return r.GetProcess(registry.WithoutLocks(registry.WithLargeValues(ctx)), id)
}

// largeResultOf returns where the result of a job is, or nil unless it is large.
func largeResultOf(job *registry.ProcessRecord) *registry.ValueLocation {
	if job.LargeResult == nil {
		return nil
	}
	return &registry.ValueLocation{ProcessID: job.ID, Entry: registry.EntryResult, Life: job.Life}
}

// awaitLargeResult downloads the result of a job, and waits while the store is unavailable.
func awaitLargeResult(ctx context.Context, r registry.Registry, at registry.ValueLocation) (value registry.JSON, err error) {
	err = poll(ctx, func() (_ bool, err error) {
		if value, err = leasing.ReadValue(ctx, r, at); retry.Transient(err) && !isClosed(r) {
			return false, nil
		}
		return true, err
	})
	return value, err
}
