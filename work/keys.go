package work

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

// Unique allows at most one unfinished job of the kind with this key. If there is one, [Submit]
// creates nothing and returns that job, with [Job.Duplicate] set. The new input is discarded. Like
// [Debounce] and [Serial], it needs a key of at most [registry.MaxKeyBytes].
func Unique(key string) Option {
	return jobs.Options{Unique: &registry.UniqueKey{Key: key}}.Apply
}

// UniqueUntilStarted is like [Unique], but frees the key when a worker first claims the job. A change
// that is made during the run thus gets a job of its own. Add [Serial] to keep the two from
// overlapping.
func UniqueUntilStarted(key string) Option {
	return jobs.Options{Unique: &registry.UniqueKey{Key: key, UntilStarted: true}}.Apply
}

// Debounce delays the job until no job of the kind has been submitted with this key for period, but
// at most for ten periods or the [DebounceMaxWait]. Until a worker claims the job, each such
// submission replaces its input and labels, and returns it with [Job.Duplicate] set. The job keeps the
// other options of the first submission. After the claim, the next submission creates a new job.
func Debounce(key string, period time.Duration) Option {
	return func(r *registry.ProcessRegistration) {
		r.Debounce = cmp.Or(r.Debounce, new(registry.DebounceKey))
		r.Debounce.Key, r.Debounce.PeriodMs = key, milliseconds(period)
	}
}

// DebounceMaxWait limits how long [Debounce] delays a job, counted from its first submission. 0 means
// the default.
func DebounceMaxWait(d time.Duration) Option {
	return func(r *registry.ProcessRegistration) {
		r.Debounce = cmp.Or(r.Debounce, new(registry.DebounceKey))
		r.Debounce.MaxWaitMs = milliseconds(d)
	}
}

// Serial runs the jobs with this key one at a time, in the order of their submission, whatever their
// kind and priority. A job keeps the key through its delay, retries and waits, and the next one starts
// when it has finished, even without success. A job cannot wait for a later one with its key, so
// [Spawn] rejects the key of an ancestor unless the child is [Detached].
func Serial(key string) Option {
	return jobs.Options{Serial: &registry.SerialKey{Key: key}}.Apply
}

// checkKeysKept returns an error if an option has replaced one of the earlier keys. Its author probably
// expects both to hold.
func checkKeysKept(earlier []string, r *registry.ProcessRegistration) error {
	for _, name := range earlier {
		if !slices.Contains(jobs.Keys(r), name) {
			class, key, _ := strings.Cut(name, "/")
			return invalid("opts", "a job can have only one %s key, and this one already has %q", class, key)
		}
	}
	return nil
}
