package workload

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/registry"
)

// deployEvery is how often there is a new release of the workers' program.
const deployEvery = 4 * time.Second

var scheduleKey = registry.ScheduleKey{Name: worker.Schedule, Kind: worker.Kind}

// drawRelease returns the release of a worker that starts now: mostly the newest release, else
// the release before it.
func (ws *Workers) drawRelease() int {
	return max(1, 1+int(time.Since(ws.began)/deployEvery)-ws.draw(3)/2)
}

// operate pauses and resumes the schedule until the load ends.
func (ws *Workers) operate(load context.Context) {
	for ws.rest(load, time.Second, 5*time.Second); load.Err() == nil; ws.rest(load, time.Second, 5*time.Second) {
		if !ws.idlePaused {
			_, err := ws.outside.PauseSchedule(load, registry.ScheduleKey{Name: worker.Idle}, "")
			ws.idlePaused = err == nil
		}
		ws.pause(load)
		ws.rest(load, 0, 4*time.Second)
		ws.resume(load)
	}
}

// pause pauses the schedule, if the cluster has it. If ctx ends first, ws.paused stays without
// a begin.
func (ws *Workers) pause(ctx context.Context) {
	ws.paused = new(history.Pause)
	untilAnswered(ctx, func() error {
		record, err := ws.outside.PauseSchedule(ctx, scheduleKey, "")
		switch {
		case err == nil && record.Paused != nil:
			ws.paused.FromMs = int64(record.Paused.AtMs)
		case errors.Is(err, registry.ErrNotFound):
			ws.paused, err = nil, nil
		}
		return err
	})
}

// resume ends the pause and notes it. If ctx ends first, another call goes on with that.
func (ws *Workers) resume(ctx context.Context) {
	if ws.paused != nil && ws.paused.FromMs == 0 {
		ws.pause(ctx)
	}
	if ws.paused == nil {
		return
	}
	untilAnswered(ctx, func() error {
		var info registry.AnswerInfo
		ctx := registry.WithAnswerInfo(ctx, &info)
		if ws.paused.SureToMs == 0 {
			if _, err := ws.outside.ListSchedules(ctx, registry.PageRequest{}); err != nil {
				return err
			}
			ws.paused.SureToMs = int64(info.ClockMs)
		}
		_, err := ws.outside.ResumeSchedule(ctx, scheduleKey)
		if err == nil {
			ws.paused.MaybeToMs = int64(info.ClockMs)
			ws.recorder.Pause(*ws.paused)
			ws.paused = nil
		}
		return err
	})
}

// scheduledJobs waits until the schedule has settled its next time, and returns its jobs up to
// that time. The job of that time is among them even if the cluster has not made it.
func (ws *Workers) scheduledJobs(ctx context.Context) (jobs []history.Job, err error) {
	ws.resume(ctx)
	var info registry.AnswerInfo
	untilAnswered(ctx, func() error {
		_, err := ws.outside.GetProcess(registry.WithAnswerInfo(ctx, &info), worker.Schedule)
		return err
	})
	end := time.UnixMilli(int64(info.ClockMs)).Truncate(history.Tick).Add(history.Tick)
	last := history.Job{ID: cron.JobID(worker.Schedule, end), TimeMs: end.UnixMilli()}
	for ctx.Err() == nil && !ws.isSettled(ctx, last) {
		ws.rest(ctx, 0, history.Tick/10)
	}
	if idle, err := ws.schedule(ctx, worker.Idle); err == nil && ws.idlePaused && idle.Paused == nil {
		ws.recorder.Pause(history.Pause{Lost: true})
	}
	filter := registry.ProcessListFilter{Status: registry.StatusAny, IDPrefix: worker.Schedule + "-"}
	records, err := registry.Collect(context.WithoutCancel(ctx), func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return ws.outside.ListProcesses(ctx, filter, page)
	})
	for _, record := range records {
		id, _, _ := strings.Cut(record.ID, "-"+worker.Kind) // as a second job of a time would have it
		if at, ok := cron.TimeOf(id, worker.Schedule); ok && at.Before(end) {
			jobs = append(jobs, history.Job{ID: record.ID, TimeMs: at.UnixMilli()})
		}
	}
	return append(jobs, last), err
}

// isSettled tells whether the schedule has gone on behind the time of a job.
func (ws *Workers) isSettled(ctx context.Context, job history.Job) bool {
	record, err := ws.schedule(ctx, worker.Schedule)
	return err == nil && int64(record.NextMs) > job.TimeMs
}

// schedule reads a schedule. The record is zero if the cluster does not have it.
func (ws *Workers) schedule(ctx context.Context, name string) (registry.ScheduleRecord, error) {
	for record, err := range registry.Each(ctx, ws.outside.ListSchedules) {
		if err != nil || record.Name == name {
			return record, err
		}
	}
	return registry.ScheduleRecord{}, nil
}
