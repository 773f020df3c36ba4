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

// ScheduleSpec describes a cron schedule for [AddSchedule] and [SetSchedule].
type ScheduleSpec struct {
	// Name is the prefix of the job IDs. Schedules of different kinds may share a name.
	Name string
	// Times is a cron expression: see [Schedule].
	Times string
	// Kind, Input and Options apply to every job, as in [Submit].
	Kind    string
	Input   any
	Options []Option
	// Missed is how many of the latest missed runs are backfilled: a count, [MissedAll] or
	// [MissedNone]. 0 means [registry.DefaultMissed].
	Missed int
	// Overlap is the policy for a run that is due while the previous job has not finished. 0 means
	// [registry.OverlapStart], which creates the job regardless.
	Overlap registry.ScheduleOverlap
}

// Special values for the Missed field of [ScheduleSpec].
const (
	// MissedAll backfills as many runs as a cluster allows: the latest 10,000.
	MissedAll = registry.MaxMissed
	// MissedNone disables backfill.
	MissedNone = -1
)

// Schedule adds a cron schedule (a periodic job) to the worker. spec is a cron expression such as
// "0 3 * * *", or an interval such as "@every 15m". Call Schedule before [Worker.Run], which
// reports invalid arguments. Every worker may declare the same schedule: each run creates one job,
// whose ID is the name and the scheduled time, as in "report-20260131T030000Z".
//
// Workers declare their schedules to the cluster, and the cluster creates the jobs. While no
// worker is running, one job waits and later runs are missed. A changed expression or input takes
// effect as soon as one worker declares it.
//
// A schedule that no worker declares any longer becomes inactive. Operators can list, pause and
// trigger schedules with `holdfast schedule`.
//
// Runs that were missed, because the schedule was inactive or the cluster was down, are backfilled
// as soon as possible, by default the latest 100. [AddSchedule] can change that.
//
// Expressions are in UTC unless they name a time zone, as in "TZ=Europe/Berlin 0 3 * * *". When
// daylight saving time starts, the first run in the skipped interval is shifted by the length of
// the gap, and the others are dropped. When it ends, a repeated time runs once, but expressions
// that match every hour, such as "0 * * * *", run in each elapsed hour.
//
// If both day fields are restricted, a day that matches either one has a run. Unlike in a crontab,
// a step such as "*/2" counts as a restriction, and the worker logs a warning where that matters.
//
// Several calls may share a name and kind. If two of them match the same time, only the first
// creates a job, and the worker logs an error. A [Timeout] counts from the scheduled time.
func Schedule(w *Worker, name, spec, kind string, input any, opts ...Option) {
	AddSchedule(w, ScheduleSpec{Name: name, Times: spec, Kind: kind, Input: input, Options: opts})
}

// AddSchedule is like [Schedule], and also sets the backfill and overlap policies. Calls that share
// a name and kind must agree on Missed and Overlap.
func AddSchedule(w *Worker, spec ScheduleSpec) {
	added, err := spec.parse()
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.running:
		w.logger.Error("ignoring schedule added after Run; call Schedule before Run", "schedule", spec.Name)
		return
	case err != nil:
		w.misuse = err
		return
	}
	var agree bool
	w.schedules, agree = jobs.MergeSchedule(w.schedules, added)
	if !agree {
		w.misuse = invalid("schedule", "schedule %q of kind %q was added twice, with different values of Missed or Overlap", spec.Name, spec.Kind)
	}
}

// SetSchedule stores a schedule in the cluster independently of any worker, for administrative
// tools. It overrides a schedule that workers declare with the same name and kind, until
// `holdfast schedule remove` removes it. Errors are those of [registry.Schedules].
func SetSchedule(ctx context.Context, r Registry, spec ScheduleSpec) error {
	s, err := spec.parse()
	if err = cmp.Or(present(ctx, "registry", r), err); err != nil {
		return err
	}
	schedules, ok := r.(registry.Schedules)
	if !ok {
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{Field: "registry"}, "this registry does not support schedules")
	}
	_, err = schedules.SetSchedule(ctx, s.Spec())
	return err
}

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
