package work

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"reflect"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Job is a job as it was when it was read.
type Job struct {
	ID, Kind string
	// State is running until the job has ended, also while it waits for a worker.
	State registry.ProcessState
	// Code is the code of the failure with which the job ended: see Failure. While the job
	// runs, it is that of the last failed attempt, or of a step that is being retried. Lists filter by it.
	Code string
	// Input is the input that Submit was given, and Labels has the labels of Label.
	Input  registry.JSON
	Labels map[string]string
	// The times are on the cluster's clock. StartedAt is when a worker first got the job. It
	// and EndedAt are zero before that has happened.
	SubmittedAt, StartedAt, EndedAt time.Time
	// Runs has the attempts and failures of the job, and the reason why it waits.
	Runs registry.ProcessRuns
	// LimitKeys are the keys of the option. HeldBackBy are the full or paused keys that the job
	// waits for; Submit does not tell them.
	LimitKeys, HeldBackBy []string
	// PastLives are the last ends after which somebody let the job go on. The times and Runs are
	// of the present life.
	PastLives []registry.PastLife
	// Progress is the last value of Run.Progress, nil if there is none. Only Status
	// and Watch read it.
	Progress registry.JSON
}

func jobOf(record registry.ProcessRecord) Job {
	job := Job{
		ID: record.ID, Kind: record.Identity.Kind, State: record.Status.State, Runs: record.Runs,
		Code: rules.FailureCode(&record), Input: inputOf(record.Input),
		SubmittedAt: timeOf(record.CreatedAtMs), LimitKeys: record.LimitKeys, HeldBackBy: record.HeldBackBy, PastLives: record.PastLives,
	}
	if job.State.Terminal() {
		// Older nodes tell only when the record was last changed.
		job.EndedAt = timeOf(cmp.Or(record.EndedAtMs, record.UpdatedAtMs))
	}
	if record.FirstStarted != nil {
		job.StartedAt = timeOf(record.FirstStarted.StartedAtMs)
	}
	for _, label := range record.Policy.Labels {
		if job.Labels == nil {
			job.Labels = make(map[string]string)
		}
		job.Labels[label.Key] = label.Value
	}
	return job
}

// timeOf returns a time of the cluster's clock, and zero for none.
func timeOf(ms uint64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(ms)).UTC()
}

// The events of a job. Signals and progress have one type for all names, so that
// nothing has to be declared before it is used.
const (
	// EventStep is an entry of the job's journal, such as the result of a step. EventProgress is a
	// value of [Run.Progress], and EventSignal a signal.
	EventStep     = rules.EventStep
	EventProgress = rules.EventProgress
	EventSignal   = rules.EventSignal
)

// eventTypes are declared for each job. A new version may add some, and changes none.
var eventTypes = []registry.ProcessEventType{
	{Name: EventStep, PayloadSchema: registry.JSON(`{}`)},
	{Name: EventProgress, PayloadSchema: registry.JSON(`{}`)},
	{Name: EventSignal, PayloadSchema: registry.JSON(`{}`)},
}

// Status reads a job, with its progress. Errors: NotFound.
func Status(ctx context.Context, r registry.Registry, id string) (Job, error) {
	if err := present(ctx, "registry", r); err != nil {
		return Job{}, err
	}
	record, err := r.GetProcess(ctx, id)
	if err != nil {
		return Job{}, err
	}
	job := jobOf(record)
	job.Progress, err = lastProgress(ctx, r, id)
	return job, err
}

// List reads the jobs that match a filter, without their progress.
func List(ctx context.Context, r registry.Registry, filter registry.ProcessListFilter) iter.Seq2[Job, error] {
	return func(yield func(Job, error) bool) {
		if err := present(ctx, "registry", r); err != nil {
			yield(Job{}, err)
			return
		}
		for record, err := range registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
			return r.ListProcesses(ctx, filter, page)
		}) {
			if !yield(jobOf(record), err) {
				return
			}
		}
	}
}

// Watch yields a job with its progress, and again whenever it has changed, until it has
// ended. It reads the job about once a second, so it may miss a short attempt.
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

// lastEvent returns the last event of a type for which wanted is true, or nil. It reads the
// newest events first, and more of them until it finds one.
func lastEvent(ctx context.Context, r registry.Registry, id, eventType string, wanted func(registry.ProcessEvent) bool) (*registry.ProcessEvent, error) {
	count, err := r.CountEventsThrough(ctx, id, eventType, registry.MaxEventSequence)
	if err != nil || count == 0 {
		return nil, err
	}
	for limit := uint64(16); ; limit *= 16 {
		var last *registry.ProcessEvent
		for event, err := range registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return r.RecentEvents(ctx, id, limit, page)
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

// Failure is the error of Await for a job that ended without a result.
type Failure struct {
	JobID string
	// State is failed, cancelled or abandoned.
	State registry.ProcessState
	// Code is for programs: the code given to Fail, or one of the constants such as
	// FailurePanic. Message is for people.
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

// Await waits until a job has ended, and returns its result. Only the context
// limits how long. Errors: *Failure (it ended without a result), NotFound.
func Await[T any](ctx context.Context, r registry.Registry, id string) (T, error) {
	output, err := awaitEnd(ctx, r, id)
	if err != nil {
		var none T
		return none, err
	}
	return resultOf[T](id, output)
}

// resultOf decodes the result of a job that has ended.
func resultOf[T any](id string, output registry.ProcessAwaitOutput) (T, error) {
	var value T
	if output.Kind != registry.OutputSuccess {
		return value, &Failure{JobID: id, State: output.Kind.State(), Code: output.Code, Message: output.Message}
	}
	if err := json.Unmarshal(output.Value, &value); err != nil {
		return value, fmt.Errorf("the result of job `%s` is no %T: %w", id, value, err)
	}
	return value, nil
}

// longestPoll is the longest time between two looks at a job.
const longestPoll = time.Second

func awaitEnd(ctx context.Context, r registry.Registry, id string) (registry.ProcessAwaitOutput, error) {
	if err := present(ctx, "registry", r); err != nil {
		return registry.ProcessAwaitOutput{}, err
	}
	if c, ok := r.(interface {
		AwaitTerminal(ctx context.Context, processID string) (registry.ProcessAwaitOutput, error)
	}); ok {
		return c.AwaitTerminal(ctx, id)
	}
	var output registry.ProcessAwaitOutput
	err := poll(ctx, func() (end bool, err error) {
		record, err := r.GetProcess(ctx, id)
		if err == nil && record.Status.State.Terminal() {
			output, end = *record.Status.AwaitOutput, true
		}
		return end, err
	})
	return output, err
}

// poll calls look until it returns end or an error, at first often and then once a second.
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

// Signal sends a value to a job, for [OnSignal]. It is stored until the job waits for it. Errors:
// NotFound, Terminal (the job has finished).
func Signal(ctx context.Context, r registry.Registry, id, name string, value any) error {
	text, err := encode("value", value)
	if err = cmp.Or(present(ctx, "registry", r), rules.ValidateUTF8("name", name), err); err != nil {
		return err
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
		return invalid("value", "the value has no JSON form: %v", err)
	}
	_, err = r.AppendEvent(ctx, id, request, nil)
	return err
}

// checkRunning refuses an event for a job that has ended. The registry would keep
// it, and nobody would read it.
func checkRunning(ctx context.Context, r registry.Registry, id string) error {
	record, err := r.GetProcess(ctx, id)
	if err == nil && record.Status.State.Terminal() {
		return registry.Errorf(registry.CodeTerminal, registry.Fields{ProcessID: id}, "job `%s` is %s: nobody waits for this", id, record.Status.State)
	}
	return err
}

// Cancel asks that a job stops. If a worker runs it, the handler's context ends
// with ErrCancelRequested, and the job ends as cancelled unless the handler
// finishes it all the same, with no [Do] or wait interrupted. Errors: NotFound, Terminal (the job has ended).
func Cancel(ctx context.Context, r registry.Registry, id, reason string) error {
	if err := cmp.Or(present(ctx, "registry", r), rules.ValidateUTF8("reason", reason)); err != nil {
		return err
	}
	_, err := r.AppendEvent(ctx, id, registry.CancelRequest(id, &reason), nil)
	return err
}
