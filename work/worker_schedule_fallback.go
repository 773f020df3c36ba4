package work

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// Clusters on an older version or format do not store schedules, and neither do custom registries.
// As a fallback, workers submit each job in advance, under the ID that the cluster would give it.

// submitAhead submits every run that is due before the next call, plus one more.
func (w *Worker) submitAhead(ctx context.Context, schedules []*schedule) (failed error) {
	isNew := func(j *series) bool { return j.last.IsZero() }
	if slices.ContainsFunc(schedules, func(s *schedule) bool { return slices.ContainsFunc(s.series, isNew) }) {
		// An idle cluster's clock does not advance. Any write updates it, even the release of a
		// lease that does not exist.
		err := w.registry.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: "none", LeaseToken: "none"})
		if err != nil {
			w.logger.Warn("failed to advance the cluster clock for schedules; will retry", "error", err)
			return err
		}
	}
	now, err := clusterClock(ctx, w.registry)
	if err != nil {
		w.logger.Warn("failed to read the cluster clock for schedules; will retry", "error", err)
		return err
	}
	// The next call is at most one and a half intervals away.
	horizon := now.Add(2 * w.declareInterval())
	for _, s := range schedules {
		for _, job := range s.series {
			if err := s.submit(ctx, w.registry, job, now, horizon); err != nil && ctx.Err() == nil {
				w.logger.Warn("failed to submit scheduled job; will retry", "schedule", s.Key.Name, "error", err)
				failed = err
			}
		}
	}
	return failed
}

// submit submits the runs of one [AddSchedule] call, up to the first one after horizon.
func (s *schedule) submit(ctx context.Context, r Registry, job *series, now, horizon time.Time) (err error) {
	if job.last.Before(now) {
		missed := int(s.Missed)
		// The last submitted run may be older than the backfill window.
		latest := job.times.Latest(now, max(missed, registry.DefaultMissed)+1)
		if job.last.IsZero() {
			if job.last, err = s.lastSubmitted(ctx, r, job, now, append([]time.Time{job.times.Next(now)}, latest[:min(len(latest), registry.DefaultMissed+1)]...)); err != nil {
				return err
			}
		}
		if len(latest) > missed && job.last.Before(latest[missed]) {
			job.last = latest[missed]
		}
	}
	for !job.last.After(horizon) {
		next := job.times.Next(job.last)
		if next.IsZero() {
			return nil // the expression has no further run
		}
		if s.seriesAt(next) == job {
			// A worker with older time zone data may have submitted the run for another time.
			has, err := s.hasJobAt(ctx, r, job.times.Superseded(next))
			if !has && err == nil {
				err = s.submitJob(ctx, r, job.Registration, now, next)
			}
			if err != nil {
				return err
			}
		}
		job.last = next
	}
	return nil
}

// submitJob submits the job for the run at next, unless it exists.
func (s *schedule) submitJob(ctx context.Context, r Registry, registration registry.ProcessRegistration, now, next time.Time) (err error) {
	registration.NotBefore = registry.Moment{AtMs: uint64(next.UnixMilli())}
	if total := registration.Policy.TotalMs; total > jobs.NoTimeLeftMs {
		// The timeout counts from submission, so extend it by the wait for the scheduled time.
		registration.Policy.TotalMs = limit(time.Duration(total)*time.Millisecond + max(0, next.Sub(now)))
	}
	for _, registration.ID = range s.jobIDs(next) {
		// If the input has changed, another worker may have submitted the job with the old one.
		if _, err = jobs.Submit(ctx, r, registration); !errors.Is(err, registry.ErrAlreadyExists) {
			return err
		}
		if has, err := s.hasJob(ctx, r, registration.ID); has || err != nil {
			return err
		}
	}
	return err
}

// lastSubmitted returns the newest run that has a job, or now if none has. Workers submit runs in
// order, so no earlier run was missed.
func (s *schedule) lastSubmitted(ctx context.Context, r Registry, job *series, now time.Time, newestFirst []time.Time) (time.Time, error) {
	for _, t := range newestFirst {
		if has, err := s.hasJobAt(ctx, r, append(job.times.Superseded(t), t)); err != nil {
			return time.Time{}, err
		} else if has {
			return s.notBeforeRetention(ctx, r, now, t)
		}
	}
	return now, nil
}

// hasJobAt reports whether the schedule has a job for any of the times.
func (s *schedule) hasJobAt(ctx context.Context, r Registry, times []time.Time) (bool, error) {
	for _, t := range times {
		for _, id := range s.jobIDs(t) {
			if has, err := s.hasJob(ctx, r, id); has || err != nil {
				return has, err
			}
		}
	}
	return false, nil
}

// jobIDs returns the possible IDs of the job for the run at t. The second is used if a schedule
// with the same name and another kind has taken the first.
func (s *schedule) jobIDs(t time.Time) [2]string {
	id := cron.JobID(s.Key.Name, t)
	return [2]string{id, id + "-" + s.Key.Kind}
}

// hasJob reports whether a job with this ID exists and has the schedule's kind.
func (s *schedule) hasJob(ctx context.Context, r Registry, id string) (bool, error) {
	record, err := getJob(ctx, r, id)
	if errors.Is(err, registry.ErrNotFound) {
		return false, nil
	}
	return err == nil && record.Identity.Kind == s.Key.Kind, err
}

// notBeforeRetention returns last or the start of the retention window, whichever is later. A job
// that is missing from before that window may have finished and been deleted.
func (s *schedule) notBeforeRetention(ctx context.Context, r Registry, now, last time.Time) (time.Time, error) {
	pruning, ok := r.(registry.Pruning)
	if !ok || !last.Before(now) {
		return last, nil
	}
	rules, err := pruning.ListRetention(ctx)
	if retry.Transient(err) {
		return time.Time{}, err
	}
	var keptMs uint64 // an older cluster has no rules
	for _, rule := range rules {
		if rule.Kind == s.Key.Kind || rule.Kind == "" { // the default rule is listed first, so the kind's rule overrides it
			keptMs = min(cmp.Or(rule.CompletedMs, rule.FailedMs), cmp.Or(rule.FailedMs, rule.CompletedMs))
		}
	}
	if kept := now.Add(-time.Duration(keptMs) * time.Millisecond); keptMs > 0 && last.Before(kept) {
		return kept, nil
	}
	return last, nil
}

// clusterClock reads the cluster's clock, to which a [registry.Moment] refers.
func clusterClock(ctx context.Context, r Registry) (time.Time, error) {
	var info registry.AnswerInfo
	_, err := r.ListNonTerminal(registry.WithAnswerInfo(ctx, &info), registry.PageRequest{Size: 1}) // every response carries the clock
	return time.UnixMilli(int64(info.ClockMs)).UTC(), err
}
