package decide

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/registry"
)

// submittedJob is a scheduled job that a worker submitted in advance. Workers of the first release
// do that, and all workers fall back to it while the cluster uses storage format 1.
type submittedJob struct {
	id, kind string
	atMs     uint64
	// waiting is true if the job is not yet due and has not been canceled.
	waiting bool
}

// lastSubmitted returns a schedule's latest job if a worker submitted it, and otherwise the zero
// value. A key without a kind matches all kinds.
func lastSubmitted(v fsm.View, key registry.ScheduleKey) submittedJob {
	nowMs := v.Position().ClockMs
	// No next run is nine years away. The bound separates the jobs of "sync-5m" from those of
	// "sync".
	bound := cron.JobID(key.Name, time.UnixMilli(int64(nowMs)).AddDate(9, 0, 0))
	job := v.Process(v.LastProcess(key.Kind, key.Name+"-", bound, nowMs))
	if job == nil {
		return submittedJob{}
	}
	at, ok := cron.TimeOf(strings.TrimSuffix(job.ID, "-"+job.Identity.Kind), key.Name)
	if !ok || int64(job.CreatedAtMs) >= at.UnixMilli() { // the leader never creates a job early
		return submittedJob{}
	}
	atMs := uint64(at.UnixMilli())
	return submittedJob{id: job.ID, kind: job.Identity.Kind, atMs: atMs, waiting: atMs > nowMs && !job.Status.State.Terminal()}
}

func (j submittedJob) warning() string {
	return "an older worker has submitted `" + j.id + "` in advance, and pause, set and remove have no effect on such workers: upgrade it, then cancel that job"
}

func (j submittedJob) refusal() error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "key"}, "%s", j.warning())
}

// warnOfSubmitted sets the record's Problem if a job is pending that the record does not show.
func warnOfSubmitted(v fsm.View, record *registry.ScheduleRecord) {
	if record.ByWorker && record.Paused == nil && !record.Resting {
		return
	}
	if job := lastSubmitted(v, registry.ScheduleKey{Name: record.Name, Kind: record.Kind}); job.waiting {
		record.Problem = job.warning()
	}
}

// unlessSettled decides a registration, and rejects it if it is a worker's job for a past run that
// the leader has settled. Workers of the first release take every run after the latest job that
// they find for a missed one, including runs whose jobs were deleted. They move on after
// AlreadyExists.
func (r *Registry) unlessSettled(ctx context.Context, body *fsm.RegisterProcess) Decision {
	job, atMs := &body.Registration, body.Registration.NotBefore.AtMs
	if atMs == 0 || r.clock == nil {
		return command(body, nil)
	}
	name, isRun := strings.CutSuffix(job.ID, cron.JobID("", time.UnixMilli(int64(atMs))))
	caller := registry.OptionsFrom(ctx).Caller
	if !isRun || atMs > r.clock.NowMs() || caller != nil && !caller.MayUse(job.Identity.Kind) {
		return command(body, nil)
	}
	return func(records Records) (fsm.Command, error) {
		settled := false
		machine, ok := records.(*fsm.Machine) // those workers use no batch for it
		if ok {
			machine.Read(func(v fsm.View) {
				row := v.Schedule(registry.ScheduleKey{Name: name, Kind: job.Identity.Kind})
				settled = row != nil && isSettled(row, atMs) && v.Process(job.ID) == nil
			})
		}
		if settled && !wasAnswered(ctx, machine) {
			return fsm.Command{}, registry.Errorf(registry.CodeAlreadyExists, registry.Fields{ProcessID: job.ID},
				"`%s` is a run of schedule `%s` that has already had its job, or was skipped: use another ID to run it again", job.ID, name)
		}
		return fsm.Command{Body: body}, nil
	}
}

// isSettled reports whether a past run has had its job, or will never get one.
func isSettled(row *fsm.Schedule, atMs uint64) bool {
	return row.NextMs == 0 || atMs < row.NextMs ||
		slices.ContainsFunc(row.Gaps, func(gap fsm.Gap) bool { return gap.FromMs < atMs && atMs <= gap.ToMs })
}
