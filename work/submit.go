package work

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Defaults for [Attempts] and [Backoff]. With them, a job is retried for about half a day.
const (
	DefaultAttempts    = 25
	DefaultFirstWait   = time.Second
	DefaultLongestWait = time.Hour
)

// Option configures a job in [Submit] or [Schedule].
type Option func(*registry.ProcessRegistration)

// ID sets the job ID, of at most [registry.MaxIDBytes], and so makes submission idempotent:
// submitting the same job again returns the existing one, and a caller that is unsure of the
// outcome can safely retry. The ID is an idempotency key until retention deletes the job. Without
// this option, every call creates a new job, with a generated ID that sorts by submission time.
//
// If [Unique] or [Debounce] merges the submission into another job, no job has the ID, but it is
// still an idempotency key: a repeat returns that other job and changes nothing.
func ID(id string) Option { return func(r *registry.ProcessRegistration) { r.ID = id } }

// Once selects at-most-once execution: the job is never started a second time. If its worker
// crashes or shuts down before the handler finishes, the job is abandoned.
func Once() Option {
	return func(r *registry.ProcessRegistration) { r.Disposition = registry.OwnerBound }
}

// After delays the first attempt by d.
func After(d time.Duration) Option {
	return func(r *registry.ProcessRegistration) { r.NotBefore = delay(d) }
}

// NotBefore delays the first attempt until t on the cluster's clock.
func NotBefore(t time.Time) Option {
	return func(r *registry.ProcessRegistration) {
		r.NotBefore = registry.Moment{AtMs: uint64(max(1, t.UnixMilli()))}
	}
}

// Priority sets the job's priority, from 0, the default, to [registry.MaxPriority]. Jobs with a
// higher priority are dispatched first.
func Priority(priority uint8) Option {
	return func(r *registry.ProcessRegistration) { r.Policy.Priority = priority }
}

// Attempts sets the maximum number of failed attempts, after which the job fails permanently. 0
// means no limit. An attempt whose worker crashed counts; one that a graceful shutdown interrupted
// does not. The default is [DefaultAttempts].
func Attempts(n uint64) Option {
	return func(r *registry.ProcessRegistration) { r.Policy.MaxFailures = n }
}

// Backoff sets the exponential backoff between attempts. The delay starts at first and doubles
// after each failure, up to longest. No delay exceeds 366 days, which is also the cap if longest is
// 0. The defaults are [DefaultFirstWait] and [DefaultLongestWait].
func Backoff(first, longest time.Duration) Option {
	return func(r *registry.ProcessRegistration) { r.Policy.Backoff = backoff(first, longest) }
}

func backoff(first, longest time.Duration) registry.Backoff {
	return registry.Backoff{FirstMs: milliseconds(first), LongestMs: limit(max(0, longest))}
}

// AttemptTimeout limits the duration of each attempt. When it passes, the handler's context is
// canceled and the attempt fails. A lease is never cut short, so this can happen up to one lease
// TTL late: see [WithLeaseTTL]. 0, the default, means no limit, as does more than 366 days.
func AttemptTimeout(d time.Duration) Option {
	return func(r *registry.ProcessRegistration) { r.Policy.AttemptMs = limit(max(0, d)) }
}

// Timeout limits the total time from submission, including all attempts and waits. When it passes,
// the job fails with [registry.FailureTimeout], and a running attempt is stopped as by
// [AttemptTimeout]. 0, the default, means no limit, as does more than 366 days. If d is negative,
// as for a deadline in the past, the job fails without an attempt.
func Timeout(d time.Duration) Option {
	return func(r *registry.ProcessRegistration) { r.Policy.TotalMs = limit(d) }
}

// CleanupTimeout gives the job d to clean up after it is canceled. Without it, a job that is canceled
// while it waits finishes at once, and its handler never learns of it. With it, the handler is replayed
// with a canceled context, and can run steps, children and waits under [context.WithoutCancel]. When d
// has passed, the job finishes as cancelled anyway. It needs a cluster with storage format 3.
func CleanupTimeout(d time.Duration) Option {
	return func(r *registry.ProcessRegistration) { r.Policy.CleanupMs = milliseconds(d) }
}

// Label sets a key-value label on the job, which operators can see and [List] can filter by: see
// [registry.ProcessListFilter].
func Label(key, value string) Option {
	return func(r *registry.ProcessRegistration) {
		labels := slices.DeleteFunc(r.Policy.Labels, func(l registry.Label) bool { return l.Key == key })
		r.Policy.Labels = append(labels, registry.Label{Key: key, Value: value})
		slices.SortFunc(r.Policy.Labels, func(a, b registry.Label) int { return cmp.Compare(a.Key, b.Key) })
	}
}

// LimitKeys subjects the job to the concurrency and rate limits of the given keys, such as a
// provider and a tenant: see [registry.Limits]. A job has at most [registry.MaxLimitKeys] keys. A
// key for which no limit is set does not throttle the job.
func LimitKeys(keys ...string) Option {
	return func(r *registry.ProcessRegistration) {
		for _, key := range keys {
			if !slices.Contains(r.LimitKeys, key) {
				r.LimitKeys = append(r.LimitKeys, key)
			}
		}
	}
}

// CausedBy records the parent job. Retention does not delete the child until the parent has
// finished. Unlike a child from [Spawn], it is not canceled with its parent.
func CausedBy(jobID string) Option {
	return func(r *registry.ProcessRegistration) {
		r.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: jobID}
	}
}

// Submit enqueues a job for the workers that [Handle] its kind. The input is encoded with
// [encoding/json]. Its strings must be valid UTF-8; use []byte for binary data. An input over
// [registry.MaxJSONBytes] goes to the cluster's value store, up to [registry.MaxValueBytes].
//
// If a job with the same [ID], kind, input and [Once] setting exists, Submit returns that job, even
// if it has finished. Other options are not compared. With [Unique] or [Debounce], Submit may return
// another job than the one submitted, so use the ID in the result.
//
// Errors: [registry.ErrAlreadyExists] if a different job has the ID (the message says what
// differs), and those of [registry.Processes].
func Submit(ctx context.Context, r registry.Registry, kind string, input any, opts ...Option) (Job, error) {
	registration, err := newRegistration(kind, input, opts)
	if err = cmp.Or(present(ctx, "registry", r), err); err != nil {
		return Job{}, err
	}
	return registerObserved(ctx, r, registration)
}

// registerObserved registers a job between the calls of the context's hooks.
func registerObserved(ctx context.Context, r registry.Registry, registration registry.ProcessRegistration) (Job, error) {
	ctx, ends := beginSubmit(ctx, &registration)
	job, err := register(ctx, r, registration)
	ends.call(job, err)
	return job, err
}

func register(ctx context.Context, r registry.Registry, registration registry.ProcessRegistration) (Job, error) {
	if hasOversizedInput(&registration) {
		var job Job
		input := registration.Input.Metadata
		err := withUpload(func() (registry.LargeValue, error) { return storeValue(ctx, r, input) }, func(large registry.LargeValue) (err error) {
			setLargeInput(&registration, large)
			job, err = register(ctx, r, registration)
			return err
		})
		return job, err
	}
	record, err := r.RegisterProcess(ctx, registration)
	if errors.Is(err, registry.ErrAlreadyExists) {
		return existing(ctx, r, registration, err)
	}
	job := jobOf(record)
	job.Duplicate = err == nil && rules.Merges(&registration) && record.ID != registration.ID
	return job, err
}

// newRegistration builds the process registration for a job.
func newRegistration(kind string, input any, opts []Option) (registry.ProcessRegistration, error) {
	text, err := encode("input", input)
	if err = cmp.Or(checkKind(kind), err, rules.ValidateAllPresent("opts", opts)); err != nil {
		return registry.ProcessRegistration{}, err
	}
	registration := journal.NewJob(newID(kind, time.Now()), kind, text)
	for _, opt := range append([]Option{Attempts(DefaultAttempts), Backoff(DefaultFirstWait, DefaultLongestWait)}, opts...) {
		before := keysOf(&registration)
		opt(&registration)
		if err := checkKeysKept(before, &registration); err != nil {
			return registry.ProcessRegistration{}, err
		}
	}
	if key := registration.Debounce; key != nil && key.Key == "" && key.PeriodMs == 0 {
		return registry.ProcessRegistration{}, invalid("opts", "work.DebounceMaxWait needs work.Debounce, with a key and a period")
	}
	if registration.Policy.TotalMs == noTimeLeft {
		// Keep workers from claiming the job before the cluster times it out.
		registration.NotBefore = delay(longestDelay)
	}
	return registration, nil
}

func newID(kind string, now time.Time) string {
	return journal.NewID(kind, uint64(now.UnixMilli()), rand.Text())
}

// existing returns the job that already has the ID, if it differs from the submission only in its
// options.
func existing(ctx context.Context, r registry.Registry, submitted registry.ProcessRegistration, refusal error) (Job, error) {
	record, err := getJob(ctx, r, submitted.ID)
	if err != nil {
		return Job{}, refusal
	}
	if differs := difference(record.ProcessRegistration, submitted); differs != "" {
		return Job{}, registry.Errorf(registry.CodeAlreadyExists, registry.Fields{ProcessID: submitted.ID},
			"a different job `%s` already exists: %s; submit this one with another ID", submitted.ID, differs)
	}
	return jobOf(record), addEventTypes(ctx, r, record)
}

// addEventTypes declares the event types that a job of an older version lacks.
func addEventTypes(ctx context.Context, r registry.Registry, record registry.ProcessRecord) error {
	queue, ok := r.(registry.Queue)
	missing := journal.MissingEventTypes(&record)
	if !ok || len(missing) == 0 || record.Status.State.Terminal() {
		return nil
	}
	_, err := queue.UpdateProcess(ctx, record.ID, registry.ProcessUpdate{EventTypes: missing})
	if errors.Is(err, registry.ErrTerminal) {
		return nil
	}
	return err
}

// difference describes the first difference between two jobs that matters to a handler, or returns
// "".
func difference(stored, submitted registry.ProcessRegistration) string {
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
