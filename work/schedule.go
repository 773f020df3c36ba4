package work

import (
	"cmp"
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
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
// The worker's registry must implement [registry.Schedules], and the input and options may have at
// most [registry.MaxScheduleBytes]. Otherwise Run returns an error.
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
// If both day fields are restricted, a day that matches either one has a run. [Worker.Run] fails if a
// new expression would mean other days in a crontab, as "0 3 1-7 * */7" does.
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
		return schedulesUnsupported(r)
	}
	_, err = schedules.SetSchedule(ctx, s.Spec())
	return err
}
