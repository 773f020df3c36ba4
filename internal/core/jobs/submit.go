package jobs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Submitted is the job that a submission has created or found.
type Submitted struct {
	registry.ProcessRecord
	// Duplicate means that the submission was merged into a job that held its unique or debounce key.
	Duplicate bool
}

// Outbox stands in for a registry, and stores submits and signals for a relay to deliver.
type Outbox interface {
	WriteJob(ctx context.Context, job registry.ProcessRegistration) error
	WriteSignal(ctx context.Context, id, name string, value registry.JSON) error
}

// Submit registers a job, after uploading an input that needs the value store. If a job with the ID
// exists and differs only in its options, Submit returns that job.
func Submit(ctx context.Context, r registry.Registry, job registry.ProcessRegistration) (submitted Submitted, err error) {
	if outbox, ok := r.(Outbox); ok {
		if err := outbox.WriteJob(ctx, job); err != nil {
			return Submitted{}, err
		}
		return Submitted{ProcessRecord: registry.ProcessRecord{ProcessRegistration: job, Status: registry.ProcessStatus{State: registry.StateRunning}}}, nil
	}
	if !HasOversizedInput(&job) {
		return register(ctx, r, &job)
	}
	input := job.Input.Metadata
	upload := func() (registry.LargeValue, error) { return StoreValue(ctx, r, input) }
	err = WithUpload(upload, func(large registry.LargeValue) (err error) {
		SetLargeInput(&job, large)
		submitted, err = register(ctx, r, &job)
		return err
	})
	return submitted, err
}

func register(ctx context.Context, r registry.Registry, job *registry.ProcessRegistration) (Submitted, error) {
	record, err := r.RegisterProcess(ctx, *job)
	if !errors.Is(err, registry.ErrAlreadyExists) {
		return Submitted{ProcessRecord: record, Duplicate: err == nil && rules.Merges(job) && record.ID != job.ID}, err
	}
	record, readErr := r.GetProcess(registry.WithLargeValues(ctx), job.ID)
	if record.Lock || NamesLock(readErr) {
		return Submitted{}, registry.Errorf(registry.CodeAlreadyExists, registry.Fields{ProcessID: job.ID, Field: rules.FieldLock},
			"`%s` is the name of a lock: submit the job with another ID, and give the names of locks a prefix, such as `locks/`", job.ID)
	}
	if readErr != nil {
		return Submitted{}, err
	}
	differs := difference(&record.ProcessRegistration, job)
	if differs != "" {
		return Submitted{}, registry.Errorf(registry.CodeAlreadyExists, registry.Fields{ProcessID: job.ID},
			"a different job `%s` already exists: %s; submit this one with another ID", job.ID, differs)
	}
	err = DeclareEventTypes(ctx, r, &record)
	if errors.Is(err, registry.ErrPermissionDenied) { // a submitter leaves that to the job's worker
		err = nil
	}
	return Submitted{ProcessRecord: record}, err
}

// NamesLock reports whether a call with [registry.WithoutLocks] was rejected because it names a lock.
func NamesLock(err error) bool {
	return registry.CodeOf(err) == registry.CodeInvalidArgument && registry.AsError(err).Fields.Field == rules.FieldLock
}

// DeclareEventTypes adds the event types that a job of an older version, or of another client, lacks.
func DeclareEventTypes(ctx context.Context, r registry.Registry, job *registry.ProcessRecord) error {
	queue, ok := r.(registry.Queue)
	missing := journal.MissingEventTypes(job)
	if !ok || len(missing) == 0 || job.Status.State.Terminal() {
		return nil
	}
	_, err := queue.UpdateProcess(ctx, job.ID, registry.ProcessUpdate{EventTypes: missing})
	if errors.Is(err, registry.ErrTerminal) {
		return nil
	}
	return err
}

// difference describes the first difference between two jobs that matters to a handler, or returns
// "".
func difference(stored, submitted *registry.ProcessRegistration) string {
	switch before, now := journal.Input(stored.Input), journal.Input(submitted.Input); {
	case stored.Identity.Kind != submitted.Identity.Kind:
		return fmt.Sprintf("its kind is %q, not %q", stored.Identity.Kind, submitted.Identity.Kind)
	case stored.Disposition != submitted.Disposition:
		return fmt.Sprintf("it is %s, not %s", stored.Disposition, submitted.Disposition)
	case !registry.EqualJSON(before, now):
		return differentInput(before, now)
	}
	return ""
}

// differentInput describes how two inputs differ; for objects, it names the first differing field.
func differentInput(before, now registry.JSON) string {
	const shown = 200
	at := "its input"
	var old, new map[string]registry.JSON
	if json.Unmarshal(before, &old) == nil && json.Unmarshal(now, &new) == nil {
		names := maps.Clone(old)
		maps.Copy(names, new)
		for _, name := range slices.Sorted(maps.Keys(names)) {
			if !registry.EqualJSON(old[name], new[name]) {
				at, before, now = fmt.Sprintf("input field %q", name), old[name], new[name]
				break
			}
		}
	}
	show := func(value registry.JSON) string {
		if value == nil {
			return "missing"
		}
		return rules.CutText(string(value), shown)
	}
	return fmt.Sprintf("%s is %s, not %s", at, show(before), show(now))
}
