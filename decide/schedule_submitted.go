package decide

import (
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/registry"
)

// submittedJob is a scheduled job that a worker submitted in advance, as workers up to 0.7.0 did for
// a schedule that the cluster did not store. Such jobs remain in stored states, and their runs must
// not get a second job.
type submittedJob struct {
	atMs uint64
	// waiting is true if the job is not yet due and has not been canceled.
	waiting bool
}

// lastSubmitted returns a schedule's latest job if a worker submitted it, and otherwise the zero
// value.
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
	return submittedJob{atMs: atMs, waiting: atMs > nowMs && !job.Status.State.Terminal()}
}
