package jobs

import (
	"cmp"
	"math/rand/v2"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides whether a step is retried, and where it waits until then. Spec 9.3.

// RetryPolicy says how often a step runs, and how long it waits in between.
type RetryPolicy struct {
	// Attempts is 0 for no limit.
	Attempts uint64
	Backoff  registry.Backoff
	// Jitter shortens each backoff by a random part of up to a half.
	Jitter bool
}

// RetryPolicyOf returns the policy of a job's steps, unless they have their own.
func RetryPolicyOf(job *registry.ProcessRecord) RetryPolicy {
	if AtMostOnce(job) {
		return RetryPolicy{Attempts: 1, Backoff: job.Policy.Backoff}
	}
	return RetryPolicy{Attempts: job.Policy.MaxFailures, Backoff: job.Policy.Backoff}
}

// AfterFailure returns the retry or the final failure that records a failed run of a step's function.
func (p RetryPolicy) AfterFailure(j *journal.Journal, path journal.Path, f *Failure) *journal.Entry {
	retry := &journal.Entry{Kind: journal.KindRetry, Path: path, N: 1, DelayMs: f.NotBefore.AfterMs}
	if f.NotBefore.AtMs > 0 { // it stands for a delay above the limit
		retry.DelayMs = registry.MaxDelayMs
	}
	if last := j.LastRetry(path); last != nil {
		retry.N, retry.Attempts = last.N+1, last.Attempts
	}
	if f.Snooze && !f.Permanent(j) {
		return retry
	}
	retry.Attempts++
	retry.Error = &journal.Error{Code: f.Code, Message: f.Message}
	failure := &journal.Entry{Kind: journal.KindFailure, Path: path, Error: retry.Error, Attempts: retry.Attempts, Causes: j.Causes(f.Causes), Maps: j.Maps(f.Causes)}
	switch {
	case f.Permanent(j):
		failure.Exhausted = !f.Final && j.Exhausted(failure.Causes)
	case p.Attempts > 0 && retry.Attempts >= p.Attempts:
		failure.Exhausted = true
	default:
		retry.DelayMs = cmp.Or(retry.DelayMs, p.backoffMs(retry.Attempts))
		if journal.KeepsTraceback(retry.Attempts) {
			retry.AddDetails(journal.Details{Traceback: f.Traceback})
		}
		return retry
	}
	failure.AddDetails(journal.Details{Traceback: f.Traceback})
	return failure
}

func (p RetryPolicy) backoffMs(failures uint64) uint64 {
	ms := rules.BackoffMs(p.Backoff, failures)
	if p.Jitter {
		ms -= rand.Uint64N(ms/2 + 1)
	}
	return ms
}

// cleanupBackoffMs replaces the limit of a job that is to stop, because it may get no further attempt.
const cleanupBackoffMs = 60_000

// Backoffs decides which backoffs of an attempt wait in the worker, to spare the job a replay. Those that
// one value has allowed share its limit. A Go worker has one for each attempt. The job API keeps nothing
// between requests, and has one for each backoff.
type Backoffs struct {
	Job *registry.ProcessRecord
	// ClaimedAtMs is when the attempt began, and Inherited the last event of earlier attempts.
	ClaimedAtMs, Inherited uint64
	LimitMs                uint64

	// spentMs is the time that the allowed backoffs cover, the last of which ends at untilMs.
	spentMs, untilMs uint64
}

// Backoff says how a step waits for its retry.
type Backoff struct {
	// InWorker keeps the job from being suspended.
	InWorker bool
	// NeedsClaim leaves the retry to another attempt, because only a claim is subject to rates and pauses.
	// A workflow ignores that while another branch keeps the job from being suspended.
	NeedsClaim bool
	// Waivable marks the backoff of an earlier attempt, which ends if an operator has released the job.
	Waivable bool
}

// Plan decides on the backoff of a retry entry.
func (b *Backoffs) Plan(retry *journal.Entry, stop Stop, nowMs uint64) Backoff {
	once, dueMs := AtMostOnce(b.Job), retry.DueMs()
	plan := Backoff{Waivable: retry.Sequence <= b.Inherited}
	plan.NeedsClaim = !plan.Waivable && len(rules.WithoutHold(b.Job.LimitKeys)) > 0 && !once && !stop.Requested()

	limitMs := b.LimitMs
	if stop.Requested() {
		limitMs = cleanupBackoffMs
	}
	addedMs := dueMs - min(dueMs, max(nowMs, b.untilMs)) // concurrent backoffs count once
	timeoutMs := b.Job.Policy.AttemptMs
	fits := b.spentMs+addedMs <= limitMs && (timeoutMs == 0 || dueMs <= b.ClaimedAtMs+timeoutMs/2)
	plan.InWorker = once || fits && !plan.NeedsClaim
	if plan.InWorker {
		b.spentMs += addedMs
		b.untilMs = max(b.untilMs, dueMs)
	}
	return plan
}
