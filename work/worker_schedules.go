package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (s ScheduleSpec) parse() (*jobs.Schedule, error) {
	if _, err := cron.Parse(s.Times); err != nil {
		return nil, invalid("schedule", "invalid cron expression %q in schedule %q: %v", s.Times, s.Name, err)
	}
	registration, err := newRegistration(s.Kind, s.Input, s.Options)
	if err = cmp.Or(rules.ValidateUTF8("name", s.Name), err); err != nil {
		return nil, fmt.Errorf("schedule %q: %w", s.Name, err)
	}
	if rules.Merges(&registration) {
		return nil, invalid("schedule", "schedule %q: a scheduled job cannot have work.Unique or work.Debounce: set Overlap instead", s.Name)
	}
	if s.Missed < MissedNone || s.Missed > MissedAll {
		return nil, invalid("schedule", "schedule %q: Missed is %d, but must be MissedNone or between 0 and %d", s.Name, s.Missed, MissedAll)
	}
	parsed := jobs.NewSchedule(s.Name, s.Times, registration)
	parsed.Overlap = s.Overlap
	if s.Missed != 0 {
		parsed.Missed = uint64(max(0, s.Missed))
	}
	return parsed, nil
}

// schedule is the state of a schedule in a running worker.
type schedule struct {
	*jobs.Schedule
	// series has an element for each of Jobs.
	series []*series
	// logged holds the errors that have been logged.
	logged map[string]bool
}

// series is the runs of one cron expression.
type series struct {
	registry.ScheduledJob
	times cron.Times
	// last is the latest run submitted by the fallback, or zero before the first lookup.
	last time.Time
}

// startSchedules returns the initial state of the worker's schedules, and logs their warnings.
func (w *Worker) startSchedules() (schedules []*schedule) {
	for _, declared := range w.schedules {
		s := &schedule{Schedule: declared, logged: make(map[string]bool)}
		for _, job := range s.Jobs {
			times, _ := cron.Parse(job.Times) // AddSchedule has checked it
			s.series = append(s.series, &series{ScheduledJob: job, times: times})
			if warning := cron.Warning(job.Times); warning != "" {
				w.logger.Warn("cron expression means other days in a crontab", "schedule", s.Key.Name, "kind", s.Key.Kind, "warning", warning)
			}
		}
		schedules = append(schedules, s)
	}
	return schedules
}

// seriesAt returns the series that has the run at t: the first whose expression matches.
func (s *schedule) seriesAt(t time.Time) *series {
	return s.series[slices.IndexFunc(s.series, func(j *series) bool { return j.times.Next(t.Add(-time.Second)).Equal(t) })]
}

// logOnce logs an error, unless it has already done so.
func (s *schedule) logOnce(w *Worker, message string, args ...any) {
	if text := message + fmt.Sprint(args...); !s.logged[text] {
		s.logged[text] = true
		w.logger.Error(message, append([]any{"schedule", s.Key.Name, "kind", s.Key.Kind}, args...)...)
	}
}

// declareInterval is the mean interval at which a worker declares its schedules.
func (w *Worker) declareInterval() time.Duration { return min(w.sweepInterval, time.Hour) }

// runSchedules declares the schedules periodically until ctx is canceled.
func (w *Worker) runSchedules(ctx context.Context) {
	schedules := w.startSchedules()
	for failures := 0; len(schedules) > 0; {
		err := w.declareSchedules(ctx, schedules)
		wait := w.declareInterval()/2 + rand.N(w.declareInterval())
		failures++
		if !retry.Transient(err) {
			failures = 0
		} else {
			wait = min(wait, retry.Delay(registry.AsError(err), failures))
		}
		if !retry.Sleep(ctx, wait) {
			return
		}
	}
}

// declareSchedules declares the worker's schedules to the cluster, and falls back to submitAhead
// for those that the cluster cannot store.
func (w *Worker) declareSchedules(ctx context.Context, schedules []*schedule) (failed error) {
	var ahead []*schedule
	for _, s := range schedules {
		s.logCollision(w)
		kept, err := w.declare(ctx, s)
		switch {
		case err != nil:
			if ctx.Err() == nil {
				w.logger.Warn("failed to declare schedule; will retry", "schedule", s.Key.Name, "error", err)
			}
			failed = err
		case kept:
			for _, job := range s.series {
				job.last = time.Time{}
			}
		case s.Overlap > registry.OverlapStart:
			s.logOnce(w, "schedule cannot run: its overlap policy requires a newer cluster version and format")
		default:
			ahead = append(ahead, s)
		}
	}
	if len(ahead) > 0 {
		failed = cmp.Or(w.submitAhead(ctx, ahead), failed)
	}
	return failed
}

// declare declares a schedule, and reports whether the cluster stores it.
func (w *Worker) declare(ctx context.Context, s *schedule) (kept bool, err error) {
	schedules, ok := w.registry.(registry.Schedules)
	if !ok {
		return false, nil
	}
	ttl := max(3*w.declareInterval().Milliseconds(), registry.MinScheduleTTLMs)
	_, err = schedules.DeclareSchedule(ctx, registry.ScheduleDeclaration{Spec: s.Spec(), Worker: w.id, TTLMs: uint64(ttl)})
	if errors.Is(err, registry.ErrUnsupported) {
		return false, nil
	} else if !journal.NeverStored(err) {
		return err == nil, err
	}
	// The cluster's limits are tighter for schedules than for jobs. If an earlier version of the
	// schedule is stored, it may be paused, so the fallback must not run alongside it.
	for record, err := range registry.Each(ctx, schedules.ListSchedules) {
		if err != nil {
			return false, err
		} else if record.Name == s.Key.Name && record.Kind == s.Key.Kind {
			kept = true
		}
	}
	s.logOnce(w, "cluster rejected schedule", "error", err, "runs", !kept)
	return kept, nil
}

// logCollision logs an error if the next run of one expression collides with an earlier expression.
func (s *schedule) logCollision(w *Worker) {
	for _, job := range s.series[1:] {
		next := job.times.Next(time.Now())
		if next.IsZero() {
			continue
		}
		if first := s.seriesAt(next); first != job {
			s.logOnce(w, "schedules with the same name and kind match the same time, so only the first creates a job; rename one or change its cron expression",
				"first", first.Times, "second", job.Times)
		}
	}
}
