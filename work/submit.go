package work

import (
	"cmp"
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Defaults for [Attempts] and [Backoff]: 25 attempts, with a delay that grows from a second to an hour.
// With them, a job is retried for about half a day.
const (
	DefaultAttempts    = jobs.DefaultAttempts
	DefaultFirstWait   = jobs.DefaultFirstWait
	DefaultLongestWait = jobs.DefaultLongestWait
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
func ID(id string) Option { return jobs.Options{ID: &id}.Apply }

// Once selects at-most-once execution: the job is never started a second time. If its worker
// crashes or shuts down before the handler finishes, the job is abandoned.
func Once() Option {
	return jobs.Options{Once: new(true)}.Apply
}

// After delays the first attempt by d.
func After(d time.Duration) Option {
	// A very long delay becomes a time, so it is converted anew for each job.
	return func(r *registry.ProcessRegistration) { jobs.Options{NotBefore: new(delay(d))}.Apply(r) }
}

// NotBefore delays the first attempt until t on the cluster's clock.
func NotBefore(t time.Time) Option {
	return jobs.Options{NotBefore: &registry.Moment{AtMs: uint64(max(1, t.UnixMilli()))}}.Apply
}

// Priority sets the job's priority, from 0, the default, to [registry.MaxPriority]. Jobs with a
// higher priority are dispatched first.
func Priority(priority uint8) Option {
	return jobs.Options{Priority: &priority}.Apply
}

// Attempts sets the maximum number of failed attempts, after which the job fails permanently. 0
// means no limit. An attempt whose worker crashed counts; one that a graceful shutdown interrupted
// does not. The default is [DefaultAttempts].
func Attempts(n uint64) Option {
	return jobs.Options{Attempts: &n}.Apply
}

// Backoff sets the exponential backoff between attempts. The delay starts at first and doubles
// after each failure, up to longest. No delay exceeds 366 days, which is also the cap if longest is
// 0. The defaults are [DefaultFirstWait] and [DefaultLongestWait].
func Backoff(first, longest time.Duration) Option {
	return jobs.Options{Backoff: new(backoff(first, longest))}.Apply
}

func backoff(first, longest time.Duration) registry.Backoff {
	return registry.Backoff{FirstMs: milliseconds(first), LongestMs: limit(max(0, longest))}
}

// AttemptTimeout limits the duration of each attempt. When it passes, the handler's context is
// canceled and the attempt fails. A lease is never cut short, so this can happen up to one lease
// TTL late: see [WithLeaseTTL]. 0, the default, means no limit, as does more than 366 days.
func AttemptTimeout(d time.Duration) Option {
	return jobs.Options{AttemptTimeoutMs: new(limit(max(0, d)))}.Apply
}

// Timeout limits the total time from submission, including all attempts and waits. When it passes,
// the job fails with [registry.FailureTimeout], and a running attempt is stopped as by
// [AttemptTimeout]. 0, the default, means no limit, as does more than 366 days. If d is negative,
// as for a deadline in the past, the job fails without an attempt.
func Timeout(d time.Duration) Option {
	return jobs.Options{TimeoutMs: new(limit(d))}.Apply
}

// CleanupTimeout gives the job d to clean up after it is canceled. Without it, a job that is canceled
// while it waits finishes at once, and its handler never learns of it. With it, the handler is replayed
// with a canceled context, and can run steps, children and waits under [context.WithoutCancel]. When d
// has passed, the job finishes as cancelled anyway.
//
// A workflow can always clean up, by default for an hour.
func CleanupTimeout(d time.Duration) Option {
	return jobs.Options{CleanupTimeoutMs: new(milliseconds(d))}.Apply
}

// Label sets a key-value label on the job, which operators can see and [List] can filter by: see
// [registry.ProcessListFilter].
func Label(key, value string) Option {
	return jobs.Options{Labels: []registry.Label{{Key: key, Value: value}}}.Apply
}

// LimitKeys subjects the job to the concurrency and rate limits of the given keys, such as a
// provider and a tenant: see [registry.Limits]. A job has at most [registry.MaxLimitKeys] keys. A
// key for which no limit is set does not throttle the job.
func LimitKeys(keys ...string) Option {
	return jobs.Options{LimitKeys: keys}.Apply
}

// CausedBy records the parent job. Retention does not delete the child until the parent has
// finished. Unlike a child from [Spawn], it is not canceled with its parent.
func CausedBy(jobID string) Option {
	return jobs.Options{CausedBy: &jobID}.Apply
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
	submitted, err := jobs.Submit(ctx, r, registration)
	job := jobOf(submitted.ProcessRecord)
	job.Duplicate = submitted.Duplicate
	ends.call(job, err)
	return job, err
}

// newRegistration builds the process registration for a job.
func newRegistration(kind string, input any, opts []Option) (registry.ProcessRegistration, error) {
	return Submission{kind, input, opts}.registration(jobs.IDSuffixes(1, nowMs())[0])
}

// registration builds the process registration, whose ID ends with the suffix unless an option sets it.
func (s Submission) registration(idSuffix string) (registry.ProcessRegistration, error) {
	text, err := encodeWhole("input", s.Input)
	if err = cmp.Or(jobs.CheckKind(s.Kind), err, rules.ValidateAllPresent("opts", s.Options)); err != nil {
		return registry.ProcessRegistration{}, err
	}
	registration := jobs.NewWithSuffix(s.Kind, text, idSuffix)
	for _, opt := range s.Options {
		before := jobs.Keys(&registration)
		opt(&registration)
		if err := checkKeysKept(before, &registration); err != nil {
			return registry.ProcessRegistration{}, err
		}
	}
	err = jobs.Complete(&registration)
	return registration, err
}
