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

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The defaults of a job's policy: 25 attempts take about half a day.
const (
	DefaultAttempts    = 25
	DefaultFirstWait   = time.Second
	DefaultLongestWait = time.Hour
)

// Option changes a job that is submitted.
type Option func(*registry.ProcessRegistration)

// ID sets the id of the job, at most registry.MaxIDBytes. Submitting the same
// job again under its id changes nothing, so a caller that does not know whether
// it came through submits again. That ends when the job is pruned. Without an id
// each call makes another job, whose id sorts by the time of the call.
func ID(id string) Option { return func(r *registry.ProcessRegistration) { r.ID = id } }

// Once makes sure that the job is started once at most. If that attempt does
// not finish it, because its worker died or stopped, the job ends as abandoned.
func Once() Option {
	return func(r *registry.ProcessRegistration) { r.Disposition = registry.OwnerBound }
}

// After delays the first attempt.
func After(d time.Duration) Option {
	return func(r *registry.ProcessRegistration) { r.NotBefore = delay(d) }
}

// NotBefore delays the first attempt until a time on the cluster's clock.
func NotBefore(t time.Time) Option {
	return func(r *registry.ProcessRegistration) {
		r.NotBefore = registry.Moment{AtMs: uint64(max(1, t.UnixMilli()))}
	}
}

// Priority puts the job before those with a smaller one, from 0 to
// registry.MaxPriority. The default is 0.
func Priority(priority uint8) Option {
	return func(r *registry.ProcessRegistration) { r.Policy.Priority = priority }
}

// Attempts sets how many attempts may fail: with the last one the job has
// failed. 0 means no limit. An attempt whose worker died counts, one whose worker
// was stopped does not. The default is DefaultAttempts.
func Attempts(n uint64) Option {
	return func(r *registry.ProcessRegistration) { r.Policy.MaxFailures = n }
}

// Backoff sets how long the job waits after a failed attempt: first after the
// first one, and each time twice as long, up to longest. With a longest of 0 that
// is 366 days, and no wait is longer. The defaults are DefaultFirstWait and
// DefaultLongestWait.
func Backoff(first, longest time.Duration) Option {
	return func(r *registry.ProcessRegistration) { r.Policy.Backoff = backoff(first, longest) }
}

func backoff(first, longest time.Duration) registry.Backoff {
	return registry.Backoff{FirstMs: milliseconds(first), LongestMs: limit(max(0, longest))}
}

// AttemptTimeout sets how long an attempt may take. Then its context ends, and
// it has failed. As a lease is not cut short, that may come late by its ttl: see
// WithLeaseTTL. 0 is no limit, and so is more than 366 days.
func AttemptTimeout(d time.Duration) Option {
	return func(r *registry.ProcessRegistration) { r.Policy.AttemptMs = limit(max(0, d)) }
}

// Timeout sets how long the job may take from when it is submitted, with all
// attempts and waits. Then it has failed, with registry.FailureTimeout. An attempt
// under way ends as with AttemptTimeout. 0 is no limit, and so is more than 366
// days. With a negative time, as when a deadline has passed, the job fails
// without an attempt.
func Timeout(d time.Duration) Option {
	return func(r *registry.ProcessRegistration) { r.Policy.TotalMs = limit(d) }
}

// Label adds a label, for people and for lists: see registry.ProcessListFilter.
func Label(key, value string) Option {
	return func(r *registry.ProcessRegistration) {
		labels := slices.DeleteFunc(r.Policy.Labels, func(l registry.Label) bool { return l.Key == key })
		r.Policy.Labels = append(labels, registry.Label{Key: key, Value: value})
		slices.SortFunc(r.Policy.Labels, func(a, b registry.Label) int { return cmp.Compare(a.Key, b.Key) })
	}
}

// LimitKeys adds keys under whose limits the job runs, such as the name of a provider and of a
// customer: see registry.Limits. A job has at most registry.MaxLimitKeys. A key without a limit
// holds nothing back.
func LimitKeys(keys ...string) Option {
	return func(r *registry.ProcessRegistration) {
		for _, key := range keys {
			if !slices.Contains(r.LimitKeys, key) {
				r.LimitKeys = append(r.LimitKeys, key)
			}
		}
	}
}

// CausedBy records the job because of which this one is submitted. While that job
// runs, no rule of retention deletes this one.
func CausedBy(jobID string) Option {
	return func(r *registry.ProcessRegistration) {
		r.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: jobID}
	}
}

// Submit hands a job to the workers that handle its kind: see Handle. The input
// is stored as encoding/json writes it. Its text has to be UTF-8; []byte may have any
// bytes.
//
// If the id is taken by the same job, running or ended, that job is returned.
// Errors: AlreadyExists (another job has this id; the message says what
// differs), and the errors of registry.Processes.
func Submit(ctx context.Context, r registry.Registry, kind string, input any, opts ...Option) (Job, error) {
	registration, err := newRegistration(kind, input, opts)
	if err = cmp.Or(present(ctx, "registry", r), err); err != nil {
		return Job{}, err
	}
	return register(ctx, r, registration)
}

func register(ctx context.Context, r registry.Registry, registration registry.ProcessRegistration) (Job, error) {
	record, err := r.RegisterProcess(ctx, registration)
	if errors.Is(err, registry.ErrAlreadyExists) {
		return existing(ctx, r, registration, err)
	}
	return jobOf(record), err
}

// newRegistration returns the registration of the process for a job.
func newRegistration(kind string, input any, opts []Option) (registry.ProcessRegistration, error) {
	text, err := encode("input", input)
	if err = cmp.Or(checkKind(kind), err, rules.ValidateAllPresent("opts", opts)); err != nil {
		return registry.ProcessRegistration{}, err
	}
	registration := registry.ProcessRegistration{
		ID: newID(kind, time.Now()), Identity: registry.ProcessIdentity{Kind: kind},
		Input:       registry.ProcessInput{Kind: registry.InputExternal, Metadata: text},
		Disposition: registry.Rerunnable,
		// A superseded worker must not end the job.
		Fencing:    registry.FencingRequired,
		EventTypes: eventTypes,
	}
	for _, opt := range append([]Option{Attempts(DefaultAttempts), Backoff(DefaultFirstWait, DefaultLongestWait)}, opts...) {
		opt(&registration)
	}
	if registration.Policy.TotalMs == noTimeLeft {
		// No worker gets it before the cluster ends it.
		registration.NotBefore = delay(longestDelay)
	}
	return registration, nil
}

// idLetters are the letters of rand.Text, in ascending order.
const idLetters = "234567ABCDEFGHIJKLMNOPQRSTUVWXYZ"

// newID returns an id with 45 bits of time in front of 85 random bits. So jobs that are done together
// are neighbours in the tables of a node, which then finds them in the processor's cache.
func newID(kind string, now time.Time) string {
	var stamp [9]byte
	for i, ms := len(stamp)-1, uint64(now.UnixMilli()); i >= 0; i, ms = i-1, ms/32 {
		stamp[i] = idLetters[ms%32]
	}
	return kind + "-" + string(stamp[:]) + rand.Text()[len(stamp):]
}

// existing returns the job that has the id already if only its options differ
// from what was submitted.
func existing(ctx context.Context, r registry.Registry, submitted registry.ProcessRegistration, refusal error) (Job, error) {
	record, err := r.GetProcess(ctx, submitted.ID)
	if err != nil {
		return Job{}, refusal
	}
	if differs := difference(record.ProcessRegistration, submitted); differs != "" {
		return Job{}, registry.Errorf(registry.CodeAlreadyExists, registry.Fields{ProcessID: submitted.ID},
			"there is another job `%s`: %s. Submit this one under another id", submitted.ID, differs)
	}
	return jobOf(record), addEventTypes(ctx, r, record)
}

// addEventTypes declares the event types that a job of an older version lacks.
func addEventTypes(ctx context.Context, r registry.Registry, record registry.ProcessRecord) error {
	queue, ok := r.(registry.Queue)
	missing := slices.DeleteFunc(slices.Clone(eventTypes), func(t registry.ProcessEventType) bool {
		return slices.ContainsFunc(record.EventTypes, func(declared registry.ProcessEventType) bool { return declared.Name == t.Name })
	})
	if !ok || len(missing) == 0 || record.Status.State.Terminal() {
		return nil
	}
	_, err := queue.UpdateProcess(ctx, record.ID, registry.ProcessUpdate{EventTypes: missing})
	if errors.Is(err, registry.ErrTerminal) {
		return nil
	}
	return err
}

// difference names the first difference of two jobs that matters to a handler, "" for none.
func difference(stored, submitted registry.ProcessRegistration) string {
	switch before, now := inputOf(stored.Input), inputOf(submitted.Input); {
	case stored.Identity.Kind != submitted.Identity.Kind:
		return fmt.Sprintf("its kind is %q, and not %q", stored.Identity.Kind, submitted.Identity.Kind)
	case stored.Disposition != submitted.Disposition:
		return fmt.Sprintf("it is %s, and not %s", stored.Disposition, submitted.Disposition)
	case !registry.EqualJSON(before, now):
		return differentInput(before, now)
	}
	return ""
}

// differentInput names the first member of two objects that differs.
func differentInput(before, now registry.JSON) string {
	const shown = 200
	at := "its input"
	var old, new map[string]registry.JSON
	if json.Unmarshal(before, &old) == nil && json.Unmarshal(now, &new) == nil {
		names := maps.Clone(old)
		maps.Copy(names, new)
		for _, name := range slices.Sorted(maps.Keys(names)) {
			if !registry.EqualJSON(old[name], new[name]) {
				at, before, now = fmt.Sprintf("%q of its input", name), old[name], new[name]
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
	return fmt.Sprintf("%s is %s, and not %s", at, show(before), show(now))
}
