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
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// ScheduleSpec says when which job is made: see Schedule.
type ScheduleSpec struct {
	// Name is the begin of the ids of the jobs. Schedules of different kinds may have one name.
	Name string
	// Times are as in a crontab.
	Times string
	// Kind, Input and Options are those of each job, as in Submit.
	Kind    string
	Input   any
	Options []Option
	// Missed is how many times are made up at which the schedule could make no job: the latest
	// ones. 0 means registry.DefaultMissed. MissedAll and MissedNone are the others.
	Missed int
	// Overlap is what happens at a time when the last job has not ended. 0 means
	// registry.OverlapStart: another job begins.
	Overlap registry.ScheduleOverlap
}

// Values of ScheduleSpec.Missed.
const (
	// MissedAll makes up as many times as a cluster allows: the latest 10,000.
	MissedAll = registry.MaxMissed
	// MissedNone makes up no time.
	MissedNone = -1
)

// Schedule has a job made again and again: "0 3 * * *" is each day at three, "@every 15m" each
// quarter of an hour. Call it before Run. The job of a time has the name of the schedule and that
// time as its id, as in "report-20260131T030000Z". All workers may have the schedule, and one job
// comes of each time.
//
// The worker tells the cluster its schedules, and the cluster makes the jobs, also while no worker
// runs. When a release has other times or another input, these count as soon as a worker has told
// them. A schedule that no worker has any more rests. Operators can see, pause and run schedules.
//
// Times at which the schedule could make no job, because no worker ran or the cluster was away,
// are made up as soon as possible, but only the latest 100.
//
// Times are UTC. "TZ=Europe/Berlin 0 3 * * *" names a zone. Where its clocks go
// forward, the first of the times that do not exist moves by the length of the gap, and the
// others are left out. Where they go back, a time that comes twice counts once, but "0 * * * *"
// and others that name all hours count in each real hour.
//
// Several calls may have one name and kind. If they name the same time, only the first call
// makes a job, and the worker logs an error. A limit by Timeout counts from the time of the job.
func Schedule(w *Worker, name, spec, kind string, input any, opts ...Option) {
	AddSchedule(w, ScheduleSpec{Name: name, Times: spec, Kind: kind, Input: input, Options: opts})
}

// AddSchedule is Schedule with more to choose. Calls with one name and kind must have the same
// Missed and Overlap.
func AddSchedule(w *Worker, spec ScheduleSpec) {
	added, err := spec.parse()
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.running:
		w.logger.Error("a schedule came after Run and is not used: call Schedule before it", "schedule", spec.Name)
		return
	case err != nil:
		w.misuse = err
		return
	}
	for _, s := range w.schedules {
		if s.key != added.key {
			continue
		}
		if s.missed != added.missed || cmp.Or(s.overlap, registry.OverlapStart) != cmp.Or(added.overlap, registry.OverlapStart) {
			w.misuse = invalid("schedule", "schedule %q of kind %q was added twice, with different values of Missed or Overlap", spec.Name, spec.Kind)
		}
		s.jobs = append(s.jobs, added.jobs...)
		return
	}
	w.schedules = append(w.schedules, added)
}

// SetSchedule gives a cluster a schedule that no worker has, or replaces that of workers, until
// "holdfast schedule remove". It is for programs of operators. Errors: those of
// registry.Schedules.
func SetSchedule(ctx context.Context, r Registry, spec ScheduleSpec) error {
	s, err := spec.parse()
	if err = cmp.Or(present(ctx, "registry", r), err); err != nil {
		return err
	}
	schedules, ok := r.(registry.Schedules)
	if !ok {
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{Field: "registry"}, "this registry keeps no schedules")
	}
	_, err = schedules.SetSchedule(ctx, s.spec())
	return err
}

// schedule has the calls of AddSchedule with one name and kind.
type schedule struct {
	key     registry.ScheduleKey
	jobs    []*scheduledJob
	missed  int
	overlap registry.ScheduleOverlap
	// told are the errors that the log has.
	told map[string]bool
}

// scheduledJob is a job that is made again and again.
type scheduledJob struct {
	registry.ScheduledJob
	times cron.Times
	// last is the time of the last job that was submitted ahead, zero before the first look.
	last time.Time
}

func (s ScheduleSpec) parse() (*schedule, error) {
	parsed, err := cron.Parse(s.Times)
	if err != nil {
		return nil, invalid("schedule", "the times %q of schedule %q: %v", s.Times, s.Name, err)
	}
	registration, err := newRegistration(s.Kind, s.Input, s.Options)
	if err = cmp.Or(rules.ValidateUTF8("name", s.Name), err); err != nil {
		return nil, fmt.Errorf("schedule %q: %w", s.Name, err)
	}
	if s.Missed < MissedNone || s.Missed > MissedAll {
		return nil, invalid("schedule", "schedule %q makes up %d missed times: at most %d are possible", s.Name, s.Missed, MissedAll)
	}
	registration.ID, registration.NotBefore = s.Name, registry.Moment{} // the schedule has the times
	missed := max(0, cmp.Or(s.Missed, registry.DefaultMissed))
	job := &scheduledJob{ScheduledJob: registry.ScheduledJob{Times: s.Times, Registration: registration}, times: parsed}
	return &schedule{key: registry.ScheduleKey{Name: s.Name, Kind: s.Kind}, jobs: []*scheduledJob{job}, missed: missed, overlap: s.Overlap, told: make(map[string]bool)}, nil
}

func (s *schedule) spec() registry.ScheduleSpec {
	spec := registry.ScheduleSpec{Overlap: s.overlap}
	if s.missed != registry.DefaultMissed {
		spec.Missed = new(uint64(s.missed))
	}
	for _, job := range s.jobs {
		spec.Jobs = append(spec.Jobs, job.ScheduledJob)
	}
	return spec
}

// jobAt returns the job that is made at a time: that of the first call that names it.
func (s *schedule) jobAt(t time.Time) *scheduledJob {
	return s.jobs[slices.IndexFunc(s.jobs, func(j *scheduledJob) bool { return j.times.Next(t.Add(-time.Second)).Equal(t) })]
}

// tell logs an error once.
func (s *schedule) tell(w *Worker, message string, args ...any) {
	if text := message + fmt.Sprint(args...); !s.told[text] {
		s.told[text] = true
		w.logger.Error(message, append([]any{"schedule", s.key.Name, "kind", s.key.Kind}, args...)...)
	}
}

// declareInterval is about how often a worker declares its schedules.
func (w *Worker) declareInterval() time.Duration { return min(w.sweepInterval, time.Hour) }

// runSchedules keeps the schedules going until ctx ends.
func (w *Worker) runSchedules(ctx context.Context) {
	for failures := 0; len(w.schedules) > 0; {
		err := w.declareSchedules(ctx)
		wait := w.declareInterval()/2 + rand.N(w.declareInterval())
		if failures++; !retry.Transient(err) {
			failures = 0
		} else {
			wait = min(wait, retry.Delay(registry.AsError(err), failures))
		}
		if !retry.Sleep(ctx, wait) {
			return
		}
	}
}

// declareSchedules tells the cluster which schedules this worker has. The jobs of those that
// the cluster cannot keep are submitted ahead.
func (w *Worker) declareSchedules(ctx context.Context) (failed error) {
	var ahead []*schedule
	for _, s := range w.schedules {
		s.tellMeeting(w)
		kept, err := w.declare(ctx, s)
		switch {
		case err != nil:
			if ctx.Err() == nil {
				w.logger.Warn("a schedule could not be declared", "schedule", s.key.Name, "error", err)
			}
			failed = err
		case kept:
			for _, job := range s.jobs {
				job.last = time.Time{}
			}
		case s.overlap > registry.OverlapStart:
			s.tell(w, "this schedule cannot run: only a newer cluster, in the newest format, sees whether the last job has ended")
		default:
			ahead = append(ahead, s)
		}
	}
	if len(ahead) > 0 {
		failed = cmp.Or(w.submitAhead(ctx, ahead), failed)
	}
	return failed
}

// declare reports whether the cluster keeps the schedule.
func (w *Worker) declare(ctx context.Context, s *schedule) (kept bool, err error) {
	schedules, ok := w.registry.(registry.Schedules)
	if !ok {
		return false, nil
	}
	ttl := max(3*w.declareInterval().Milliseconds(), registry.MinScheduleTTLMs)
	_, err = schedules.DeclareSchedule(ctx, registry.ScheduleDeclaration{Spec: s.spec(), Worker: w.id, TTLMs: uint64(ttl)})
	if errors.Is(err, registry.ErrUnsupported) {
		return false, nil
	} else if !neverStored(err) {
		return err == nil, err
	}
	// Clusters that keep schedules have narrower limits for them than for jobs. One that is
	// there already may be paused, and must not run beside that.
	for record, err := range registry.Each(ctx, schedules.ListSchedules) {
		if err != nil {
			return false, err
		} else if record.Name == s.key.Name && record.Kind == s.key.Kind {
			kept = true
		}
	}
	s.tell(w, "the cluster refuses this schedule", "error", err, "runs", !kept)
	return kept, nil
}

// tellMeeting logs which calls name the same time soon.
func (s *schedule) tellMeeting(w *Worker) {
	for _, job := range s.jobs[1:] {
		next := job.times.Next(time.Now())
		if next.IsZero() {
			continue
		}
		if first := s.jobAt(next); first != job {
			s.tell(w, "two schedules have the same name, kind and time, and only the first one makes a job: give them two names, or other times",
				"first", first.Times, "second", job.Times)
		}
	}
}
