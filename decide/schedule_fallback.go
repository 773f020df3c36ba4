package decide

import (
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
