package decide

import (
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/registry"
)

// submittedJob is a job of a schedule that a worker has submitted ahead of its time. Workers of
// the first release do that, and all workers do while the cluster is in format 1.
type submittedJob struct {
	id, kind string
	atMs     uint64
	// waiting tells that its time has not come, and that nobody has cancelled it.
	waiting bool
}

// lastSubmitted returns the latest job of a schedule if a worker has submitted it, and else zero.
// A key without a kind stands for all kinds.
func lastSubmitted(v fsm.View, key registry.ScheduleKey) submittedJob {
	nowMs := v.Position().ClockMs
	// No next time is nine years away. The bound keeps the jobs of "sync-5m" apart from "sync".
	bound := cron.JobID(key.Name, time.UnixMilli(int64(nowMs)).AddDate(9, 0, 0))
	job := v.Process(v.LastProcess(key.Kind, key.Name+"-", bound, nowMs))
	if job == nil {
		return submittedJob{}
	}
	at, ok := cron.TimeOf(strings.TrimSuffix(job.ID, "-"+job.Identity.Kind), key.Name)
	if !ok || int64(job.CreatedAtMs) >= at.UnixMilli() { // the leader makes no job before its time
		return submittedJob{}
	}
	atMs := uint64(at.UnixMilli())
	return submittedJob{id: job.ID, kind: job.Identity.Kind, atMs: atMs, waiting: atMs > nowMs && !job.Status.State.Terminal()}
}

func (j submittedJob) warning() string {
	return "a worker of an older version has submitted `" + j.id + "` ahead, and pause, set and remove cannot stop such a worker: upgrade it, then cancel that job"
}

func (j submittedJob) refusal() error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "key"}, "%s", j.warning())
}

// warnOfSubmitted sets the problem of a record if a job will come that the record does not show.
func warnOfSubmitted(v fsm.View, record *registry.ScheduleRecord) {
	if record.ByWorker && record.Paused == nil && !record.Resting {
		return
	}
	if job := lastSubmitted(v, registry.ScheduleKey{Name: record.Name, Kind: record.Kind}); job.waiting {
		record.Problem = job.warning()
	}
}
