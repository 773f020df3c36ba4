package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// failVideo fails the job "video", and returns the ID of its failure job.
func (d *desk) failVideo() string {
	d.must("job", "submit", "transcode", "17", "--id", "video", "--on-failure", "mark")
	d.failWith(d.claim("video", "w"))
	return decode[registry.ProcessRecord](d.t, d.must("job", "get", "video", "--output", "json")).Runs.FailureHandler.ProcessID
}

func TestJobCancel_FailureHandler(t *testing.T) {
	d := newDesk(t)
	handler := d.failVideo()
	for _, step := range [][2]string{
		{"job get video", `on failure mark failure handler ` + handler},
		{"job get " + handler, `kind mark failure of video`},
		{"job continue video", `job cancel --failure-handler video\s*$`},
		{"job cancel --failure-handler --kind transcode", `does not apply to bulk`},
		{"job cancel --failure-handler video", handler + ` is canceled`},
		{"job cancel --failure-handler video --wait", handler + ` is canceled`},
		{"job continue video", `past generation failed`},
		{"job cancel --failure-handler video", `has no failure handler to cancel`},
		{"job get video", `status queued`},
	} {
		d.shows(t, step[0], step[1])
	}
}

// dueHandler reports a handler as due until it is canceled, and then in another state.
type dueHandler struct {
	*desk
	now, afterCancel registry.FailureHandler
}

func (s *dueHandler) GetProcess(ctx context.Context, id string) (registry.ProcessRecord, error) {
	record, err := s.desk.GetProcess(ctx, id)
	if record.Runs.FailureHandler != nil {
		record.Runs.FailureHandler = new(s.now)
	}
	return record, err
}

func (s *dueHandler) CancelFailureHandler(context.Context, string) error {
	s.now = s.afterCancel
	return nil
}

func TestJobCancel_DueFailureHandler(t *testing.T) {
	d := newDesk(t)
	handler := d.failVideo()
	for want, after := range map[string]registry.FailureHandler{
		"the failure handler of video is canceled": {Canceled: true},
		handler + " is canceled":                   {ProcessID: handler}, // the leader was faster
	} {
		d.server = &dueHandler{d, registry.FailureHandler{Due: true}, after}
		d.shows(t, "job get video", `failure handler due`)
		d.shows(t, "job cancel --failure-handler video", want)
	}
}

func TestJobHistory_ReplaysAFailureHandler(t *testing.T) {
	d := newDesk(t)
	history := d.must("job", "history", d.failVideo(), "--output", "json")
	var input int
	report := worktest.Replay(t, []byte(history), func(w *work.Worker) {
		work.HandleFailure(w, "mark", func(_ context.Context, _ *work.Run, failed work.FailedJob[int]) (err error) {
			input, err = failed.Input()
			return err
		})
	})
	if err := report.Err(); err != nil || input != 17 {
		t.Errorf("got the input %d, %v", input, err)
	}
}

func TestControlFlags(t *testing.T) {
	d := newDesk(t)
	const both = `; cancels when overdrawn; locked `
	d.must("job", "submit", "a", "--id", "j", "--budget", "tokens=5", "--cancel-over-budget", "--lock-budget")
	d.must("job", "budget", "j", "--add", "tokens=2")
	for _, step := range [][2]string{
		{"job get j", `tokens 0 of 7` + both + `budget raised tokens=2 by `},
		{"job submit a --cancel-over-budget --output json", `InvalidArgument`},
		{"job submit a --lock-budget --output json", `InvalidArgument`},
		{"job submit a --on-failure=", `on_failure.* empty`},
		{"schedule set s --kind a --cron @daily --budget tokens=5 --cancel-over-budget --lock-budget --on-failure mark", both + `on failure mark`},
		{"schedule set s --cron @hourly --budget tokens=6", `tokens=6` + both + `on failure mark`},
		{"schedule run s", `on failure mark .*; locked`},
		{"schedule set s --lock-budget=false", `pass --budget none`},
		{"schedule set s --on-failure=", `schedule remove`},
		{"schedule set s --budget none --on-failure other", `input \S+ on failure other`},
		{"schedule set s --budget tokens=1", `budget tokens=1 on failure other`},
	} {
		d.shows(t, step[0], step[1])
	}
	line := `{"id":"line","budget":{"tokens":1},"lock_budget":true,"on_failure":"own"}`
	if got := d.runWith(line, "job", "submit", "a", "--jobs", "-", "--cancel-over-budget", "--on-failure", "mark"); got.code != cmdline.ExitOK {
		t.Fatalf("%+v", got)
	}
	d.shows(t, "job get line", `on failure own .*`+strings.TrimSpace(both))
}

func TestScheduleSet_OmittedControlsStay(t *testing.T) {
	d := newDesk(t)
	d.must(strings.Fields("schedule set s --kind a --cron @daily --budget tokens=5 --cancel-over-budget --lock-budget --on-failure mark")...)
	// The first write has only the amounts of the budget, and the second no budget at all.
	for _, known := range [][]work.Option{{work.Budget(work.Units{"tokens": 6})}, nil} {
		if err := work.SetSchedule(t.Context(), d, work.ScheduleSpec{Name: "s", Kind: "a", Times: "@hourly", Options: known}); err != nil {
			t.Fatal(err)
		}
		d.shows(t, "schedule show s", `tokens=6; cancels when overdrawn; locked on failure mark`)
	}
}
