package check

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// missedMs is for how long a time may be without its job before it is missed. Spec A30.
	missedMs = 60_000
	// declaredNs is how long after its first attempt a worker has surely declared the schedule.
	declaredNs = 500e6
)

// judgeSchedule judges the jobs of the schedule. All their times are on the clock of the cluster,
// so wrong wall clocks excuse nothing.
func (w *workers) judgeSchedule(v *view) {
	var jobs []history.Job
	var endMs int64
	for _, j := range v.Jobs {
		endMs = max(endMs, j.TimeMs)
		if j.TimeMs > 0 && j.Record != nil {
			jobs = append(jobs, j)
		}
	}
	slices.SortFunc(jobs, func(a, b history.Job) int { return cmp.Compare(a.TimeMs, b.TimeMs) })
	for i, j := range jobs {
		w.judgeTimesAfter(v.Pauses, j, jobs[i+1:], endMs)
		switch {
		case i > 0 && jobs[i-1].TimeMs == j.TimeMs:
			w.violated(OneJobATime, 0, "%s and %s are for the same occurrence", jobs[i-1].ID, j.ID)
		case int64(j.Record.CreatedAtMs) < j.TimeMs:
			w.violated(OneJobATime, 0, "%s was created at %d, before its occurrence", j.ID, j.Record.CreatedAtMs)
		case slices.ContainsFunc(v.Pauses, func(p history.Pause) bool { return p.FromMs < j.TimeMs && j.TimeMs <= p.SureToMs }):
			w.violated(PausesHold, 0, "%s is for occurrence %d, within the pauses %+v", j.ID, j.TimeMs, v.Pauses)
		}
	}
	if slices.ContainsFunc(v.Pauses, func(p history.Pause) bool { return p.Lost }) {
		w.violated(PausesHold, 0, "a schedule lost its pause without being resumed")
	}
	if len(jobs) == 0 && endMs > 0 {
		w.violated(TimesHaveJobs, 0, "the schedule created no job")
	}
	w.judgeReleases(v, jobs)
}

// judgeTimesAfter judges the times between a job and the later jobs. Each must have been in a
// pause, or missed and not among the latest times, as after a jump of the clock.
func (w *workers) judgeTimesAfter(pauses []history.Pause, j history.Job, later []history.Job, endMs int64) {
	if len(later) > 0 {
		endMs = later[0].TimeMs - 1
	}
	tickMs := history.Tick.Milliseconds()
	for at := j.TimeMs + tickMs; at <= endMs; at += tickMs {
		paused := slices.ContainsFunc(pauses, func(p history.Pause) bool { return p.FromMs < at && at <= p.MaybeToMs })
		tooOld := len(later) >= registry.DefaultMissed && int64(later[0].Record.CreatedAtMs) > at+missedMs
		if !paused && !tooOld {
			w.violated(TimesHaveJobs, 0, "occurrence %d, after %s, has no job; pauses: %+v", at, j.ID, pauses)
			return
		}
	}
}

// judgeReleases finds jobs of an old release that were made while a worker of a newer release
// lived. A release is surely the older one if it had a job before any worker of the other began.
func (w *workers) judgeReleases(v *view, jobs []history.Job) {
	beganMs := make(map[int]uint64)
	for _, life := range v.Lives {
		before, _ := clockAround(v, life.BeganNs)
		if known, ok := beganMs[life.Release]; !ok || before < known {
			beganMs[life.Release] = before
		}
	}
	for _, life := range v.Lives {
		// A full state may reject the worker's declaration.
		if !w.undisturbed(life.Worker) || v.mayBeFull(life.BeganNs, life.StopNs) {
			continue
		}
		workedNs := life.StopNs
		for _, a := range v.Attempts {
			if a.Worker == life.Worker {
				workedNs = min(workedNs, a.BeganNs)
			}
		}
		_, fromMs := clockAround(v, workedNs+declaredNs)
		toMs, _ := clockAround(v, life.StopNs)
		older := make(map[int]bool)
		for _, j := range jobs {
			var plan history.Plan
			_ = json.Unmarshal(j.Record.Input.Metadata, &plan) // judge reports an input that is no plan
			if made := j.Record.CreatedAtMs; made < beganMs[life.Release] {
				older[plan.Release] = true
			} else if older[plan.Release] && fromMs < made && made < toMs {
				w.violated(NewestCounts, life.StopNs, "%s is from release %d, although %+v was running", j.ID, plan.Release, life)
			}
		}
	}
}

// clockAround returns bounds for the clock of the cluster at a time of the history.
func clockAround(v *view, atNs int64) (beforeMs, afterMs uint64) {
	afterMs = 1<<64 - 1
	for _, o := range v.judged {
		if o.ReturnNs < atNs {
			beforeMs = max(beforeMs, o.Info.ClockMs)
		} else if o.InvokeNs > atNs && o.Outcome == history.OK && !history.IsRead(o.Call) {
			afterMs = min(afterMs, o.Info.ClockMs)
		}
	}
	return beforeMs, afterMs
}
