package fsm_test

import (
	"context"
	"slices"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

var scheduleKeys = []registry.ScheduleKey{{Name: "s", Kind: "mail"}, {Name: "s", Kind: "external"}, {Name: "s2", Kind: "mail"}}

// scheduleCall changes a schedule, at times one that has changed since it was looked at. The
// leader may decide anything, so the row and the jobs are drawn.
func (h *harness) scheduleCall(t *rapid.T, id string) *call {
	if h.position().Format < 2 {
		return h.registerCall(t, id)
	}
	key := pick(t, scheduleKeys, "schedule")
	op := model.ChangeSchedule{
		Record: registry.ScheduleRecord{Name: key.Name, Kind: key.Kind}, Seen: h.model.Schedules[key].Changed,
		AtMs: h.stamp - pick(t, []uint64{0, 0, 0, 1000}, "late") + pick(t, []uint64{0, 0, 0, 0, 1}, "early"),
	}
	body := &fsm.ChangeSchedule{Row: fsm.Schedule{Key: key}, ClockMs: op.AtMs}
	h.log.machine.Read(func(v fsm.View) {
		for _, row := range v.Schedules(key.Name) {
			if row.Key == key {
				body.Row.Version = row.Version
			}
		}
	})
	for range pick(t, []int{0, 1, 1, 2}, "jobs") {
		job := h.registration(t, pick(t, h.ids, "job"))
		job.Identity.Kind, job.Unique, job.Debounce = key.Kind, nil, nil // spec A30
		op.Jobs = append(op.Jobs, job)
		rules.CompleteRegistration(&job)
		hash, err := job.Hash()
		if err != nil {
			t.Fatal(err)
		}
		job.EventTypes = rules.DeclaredEventTypes(job.EventTypes)
		body.Jobs = append(body.Jobs, fsm.RegisterProcess{Registration: job, Hash: hash})
	}
	if !sometimes(t, "remove") {
		h.drawSchedule(t, &op.Record, &body.Row)
	}
	return made(op, func(ctx context.Context, _ *decide.Registry) model.Answer {
		result, err := h.log.Propose(ctx, func(decide.Records) (fsm.Command, error) { return fsm.Command{Body: body}, nil })
		if err == nil && result.Refusal != nil {
			err = result.Refusal
		}
		return answerOf(err, func(a *model.Answer) {
			if result.Process != nil {
				record := result.Process.Record()
				a.Record = &record
			}
		})
	})
}

// drawSchedule draws a record and its row.
func (h *harness) drawSchedule(t *rapid.T, record *registry.ScheduleRecord, row *fsm.Schedule) {
	job := registry.ProcessRegistration{ID: record.Name, Input: registry.ProcessInput{Kind: registry.InputExternal}, Disposition: registry.Rerunnable}
	record.Spec = registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: pick(t, []string{"0 3 * * *", "@every 1m"}, "times"), Registration: job}}}
	record.SetBy, record.NextMs = registry.Author{Name: "ann"}, rapid.Uint64Range(0, 2).Draw(t, "next")
	record.Problem = pick(t, []string{"", "why"}, "problem")
	if rapid.Bool().Draw(t, "paused") {
		record.Paused = &registry.Pause{By: record.SetBy, AtMs: 1, Reason: "month end"}
	}
	if rapid.Bool().Draw(t, "has a last job") {
		record.Last = &registry.ScheduleRun{AtMs: 1, ProcessID: pick(t, h.ids, "last job")}
	}
	row.NextMs, row.Problem, row.Paused, row.Last = record.NextMs, record.Problem, record.Paused, record.Last
	spec := record.Spec
	if record.ByWorker = rapid.Bool().Draw(t, "by a worker"); record.ByWorker {
		record.Resting = rapid.Bool().Draw(t, "dropped")
		row.Declared, row.DeclaredBy, row.Dropped = &spec, record.SetBy.Name, record.Resting
	} else {
		row.Set, row.SetBy = &spec, record.SetBy
	}
}

func schedules(a *model.Answer, items []registry.ScheduleRecord) { a.Schedules = slices.Clip(items) }

func (h *harness) checkSchedules(t *rapid.T, size int) {
	listed(h, t, model.ListSchedules{}, size, schedules, func(_ context.Context, page registry.PageRequest) (list registry.Page[registry.ScheduleRecord], err error) {
		h.log.machine.Read(func(v fsm.View) { list, err = v.ListSchedules(page) })
		return list, err
	})
}
