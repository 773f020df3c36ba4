package jobapi_test

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

const day = 86_400_000

func TestStep_IsRecordedOnceAndReplayed(t *testing.T) {
	a := start(t, 3, nil)
	a.submit("j", `, "attempts": 2, "backoff": {"first_ms": 1}`)
	x := a.poll()
	x.advance(`"records": [{"path": "a", "result": {"n": 9007199254740993}}, {"progress": 50, "progress_number": 1}, {"path": "v", "version": {"latest": 2}}]`).
		has(`{"recorded": [{"path": "a", "done": true, "value": null}, {"done": true}, {"type": "version", "value": 2}]}`)
	a.get("j").has(`{"progress": 50}`)
	x.advance(`"records": [{"path": "s/b", "failure": {"failure": {"code": "busy"}}}]`).has(`{"recorded": [{"done": false, "retries": 1}]}`)
	x.advance(`"records": [{"path": "s/b", "failure": {"failure": {"snooze": true}, "retries": 1}}]`).has(`{"recorded": [{"done": false, "retries": 2}]}`)
	x.advance(`"records": [{"path": "s/b", "failure": {"failure": {"code": "busy"}, "retries": 2}}]`).has(`{"recorded": [{"done": true, "error": {"code": "busy"}}]}`)
	x.advance(`"records": [{"path": "a", "interrupted": {}}, {"path": "c", "interrupted": {"deadline": true}}]`).
		has(`{"recorded": [{"error": null}, {"type": null, "error": {"code": "interrupted"}}]}`)
	x.finish(`"release": true`)

	x = a.poll()
	x.has(`{"attempt": 2, "lease": {"inherited": 7}, "journal": [{"path": "a", "type": "step", "value": {"n": 9007199254740993}}, {"path": "v"},
		{"retries": 1}, {"retries": 2}, {"path": "s/b", "done": true, "error": {"code": "busy"}}, {"path": "c", "done": true}]}`)
	x.advance(`"records": [{"path": "w", "version": {"latest": 2}}]`).has(`{"recorded": [{"value": 0}]}`)
	x.finish(`"failure": {"code": "busy", "causes": ["s/b", "a", "unknown"]}`)
	if output := a.record("j").Status.AwaitOutput; output == nil || string(output.Raw) != `{"causes":["s/b"]}` || output.Class != registry.ClassResourceLimit {
		t.Errorf("the output is %+v", output)
	}
}

func TestAdvanceJobs_InvalidRecordFailsTheJob(t *testing.T) {
	a := start(t, 1, nil)
	for i, fields := range []string{
		`"records": [{"path": "a//b", "result": 1}]`, `"records": [{"path": "work.x", "timer_ms": 1}]`, `"records": [{"path": "a"}]`,
		`"records": [{"path": "q/send", "sent_within_ms": 1}]`, `"records": [{"path": "c", "spawn": {}}]`, `"records": [{"path": "c", "spawn": {"job": {"kind": "k", "id": "own"}}}]`,
		`"records": [{"path": "a", "failure": {"backoff": {"first_ms": 1, "factor_percent": 1}}}]`, `"waits": [{"path": "unknown"}]`,
		`"records": [{"path": "t", "timer_ms": 1}], "waits": [{"path": "select", "members": ["t"]}]`,
	} {
		id := fmt.Sprint("j", i)
		a.submit(id, "")
		a.poll().advance("%s", fields).has(`{"state": "ended"}`)
		a.get(id).has(`{"state": "failed", "error": {"code": "invalid_step"}}`)
	}
}

func TestBackoff_WaitsInTheWorkerOrInTheQueue(t *testing.T) {
	a := start(t, 1, nil)
	const failure = `"records": [{"path": "a", "failure": {"failure": {"retry_after_ms": %d}}}], "waits": [{"path": "a"}]`
	a.submit("short", "")
	a.poll().advance(failure+`, "suspend": true`, 2000).has(`{"state": "running"}`)
	a.submit("limited", `, "limit_keys": ["k"]`)
	a.poll().advance(failure+`, "suspend": true`, 1)
	a.poll().advance(`"waits": [{"path": "a"}]`).has(`{"resolved": [{"path": "a", "done": false}]}`)

	a.submit("long", "")
	a.poll().suspend(failure, day)
	_, err := a.registry.UpdateProcess(t.Context(), "long", registry.ProcessUpdate{NotBefore: new(registry.Moment)})
	check(t, err)
	a.poll().advance(`"waits": [{"path": "a"}], "suspend": true`).has(`{"state": "running", "resolved": [{"path": "a"}]}`)
}

func TestSelect_TakesOnlyASignalThatDecodes(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	path := journal.GroupSelect.Path("", []journal.Path{"ok", "ok timeout"})
	wait := fmt.Sprintf(`"waits": [{"path": %q, "members": ["ok", "ok timeout"]`, string(path))
	a.poll().suspend(`"records": [{"path": "ok", "signal": "ok"}, {"path": "ok timeout", "timer_ms": %d}], %s}]`, day, wait)
	a.call("SignalJob", `{"job_id": "j", "name": "ok", "value": "bad"}`)
	a.call("SignalJob", `{"job_id": "j", "name": "ok", "value": true}`)

	x := a.poll()
	offer := x.advance(`%s}], "suspend": true`, wait).has(`{"state": "running", "offers": [{"member": "ok", "value": "bad"}]}`).at("offers", 0, "offer_id")
	offer = x.advance(`%s, "offer_id": %s, "rejection": "no Boolean"}]`, wait, offer).has(`{"offers": [{"value": true}]}`).at("offers", 0, "offer_id")
	x.advance(`%s, "offer_id": %s}]`, wait, offer).has(`{"resolved": [{"path": "ok", "value": true}, {"type": "select", "winner": "ok"}]}`)
	x.advance(`"records": [{"path": "v", "version": {"latest": 2}}]`).has(`{"recorded": [{"value": 2}]}`)
	x.finish(`"release": true`)
	a.poll().has(`{"journal": [{"type": "signal"}, {"type": "timer"}, {"path": "ok", "done": true, "value": true}, {"winner": "ok"}, {}]}`)
	if warnings := a.record("j").Runs.Warnings; len(warnings) != 1 || !strings.Contains(warnings[0], "no Boolean") {
		t.Errorf("the warnings are %q", warnings)
	}
}

func TestTimer_FiresInTheOrderOfDeadlines(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	const waits = `"waits": [{"path": "never"}, {"path": "second"}, {"path": "first"}]`
	x := a.poll()
	x.advance(`"records": [{"path": "never", "timer_ms": 18446744073709551615}, {"path": "second", "timer_ms": 20}, {"path": "first", "timer_ms": 10}]`)
	x.finish(`"failure": {"snooze": true, "retry_after_ms": 30}`)
	a.poll().advance(waits).has(`{"resolved": [{"path": "first", "done": true}, {"path": "second"}]}`)
}

func TestQuestion_KeepsItsDeadlineAfterABadAnswer(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.poll()
	x.advance(`"records": [{"path": "q", "question": true}]`).has(`{"recorded": [{"send_path": "q/send"}]}`)
	deadline := x.advance(`"records": [{"path": "q/send", "sent_within_ms": %d}]`, day).at("recorded", 0, "value")
	x.suspend(`"waits": [{"path": "q"}]`)
	a.get("j").has(`{"questions": [{"name": "q", "deadline_ms": %s}]}`, deadline)
	a.call("AnswerJob", `{"job_id": "j", "value": "bad"}`)

	x = a.poll()
	offer := x.advance(`"waits": [{"path": "q"}]`).at("offers", 0, "offer_id")
	x.advance(`"waits": [{"path": "q", "offer_id": %s, "rejection": "no"}]`, offer).has(`{"resolved": [{"done": false, "send_path": "q/send 2"}]}`)
	x.advance(`"records": [{"path": "q/send 2", "sent_within_ms": 1}]`).has(`{"recorded": [{"value": %s}]}`, deadline)
	a.call("AnswerJob", `{"job_id": "j", "value": true}`)
	offer = x.advance(`"waits": [{"path": "q"}]`).at("offers", 0, "offer_id")
	x.advance(`"waits": [{"path": "q", "offer_id": %s}]`, offer).has(`{"resolved": [{"done": true, "value": true}]}`)

	x.advance(`"records": [{"path": "late", "question": true}]`)
	x.advance(`"records": [{"path": "late/send", "sent_within_ms": 0}], "waits": [{"path": "late"}]`).has(`{"resolved": [{"error": {"code": "no_answer"}}]}`)
	a.call("AnswerJob", `{"job_id": "j", "value": true}`).has(`{"code": "ReplayConflict"}`)
}

func TestGroup_WakesItsParentOnce(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("parent", `, "priority": 2, "labels": {"tenant": "a"}`)
	const waits = `"waits": [{"path": "a", "group": 1, "settle": true}, {"path": "b", "group": 1, "settle": true}]`
	a.poll().suspend(`"records": [{"path": "a", "spawn": {"job": {"kind": "job", "input": 1}}}, {"path": "b", "spawn": {"job": {"kind": "job", "priority": 0}}}], ` + waits)
	first := a.poll()
	first.has(`{"input": 1, "labels": {"tenant": "a"}}`)
	first.finish(`"failure": {"code": "broken", "final": true}`)
	if record := a.record("parent"); record.Runs.Parked == nil || record.Descendants.Running != 1 {
		t.Errorf("the parent has %+v and %+v", record.Runs, record.Descendants)
	}
	a.poll().finish(`"result": "done"`)
	x := a.poll()
	x.advance(waits).has(`{"resolved": [{"path": "a", "type": "child", "error": {"code": "broken"}}, {"path": "b", "value": "done"}]}`)
	x.finish(`"failure": {"code": "broken", "causes": ["a"]}`)

	_, err := a.registry.ContinueProcess(t.Context(), "parent", registry.Continuation{})
	check(t, err)
	a.get(first.at("lease", "job_id").value.(string)).has(`{"state": "running"}`)
	a.call("ReadJournal", `{"job_id": "parent"}`).has(`{"journal": [{"child_kind": "job"}, {}, {"path": "b", "value": "done"}]}`)
}

func TestContinue_RepeatsAnInterruptedStepUnlessAnotherFollowed(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.poll()
	x.advance(`"records": [{"path": "replaced", "interrupted": {"followed": true}}, {"path": "pay", "failure": {"failure": {"final": true}}}, {"path": "notify", "interrupted": {}}]`)
	x.finish(`"failure": {"causes": ["pay"]}`)
	_, err := a.registry.ContinueProcess(t.Context(), "j", registry.Continuation{})
	check(t, err)
	a.poll().has(`{"journal": [{"path": "replaced"}]}`)
}

func TestGroup_WakesForItsLastTimer(t *testing.T) {
	a := start(t, 1, nil)
	for id, test := range map[string]struct {
		waits string
		days  uint64
	}{
		"one-group":  {`{"path": "0", "group": 1}, {"path": "3", "group": 1}, {"path": "1", "group": 1}`, 3},
		"two-groups": {`{"path": "1", "group": 1}, {"path": "2", "group": 1}, {"path": "3", "group": 2}`, 2},
		"no-group":   {`{"path": "1"}, {"path": "2", "group": 1}, {"path": "3", "group": 1}`, 1},
	} {
		a.submit(id, "")
		x := a.poll()
		for days := range 4 {
			x.advance(`"records": [{"path": "%d", "timer_ms": %d}]`, days, days*day)
		}
		x.suspend(`"waits": [%s]`, test.waits)
		record := a.record(id)
		if days := (record.Runs.NotBeforeMs - record.CreatedAtMs) / day; days != test.days {
			t.Errorf("%s: the job wakes after %d days, want %d", id, days, test.days)
		}
	}
}

func TestGroup_OnlyItsEndPreventsASuspension(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("parent", "")
	x := a.poll()
	for _, name := range []string{"done", "failed", "slow"} {
		x.advance(`"records": [{"path": %q, "spawn": {"job": {"kind": "job"}}}]`, name)
	}
	a.poll().finish(`"result": 1`)
	a.poll().finish(`"failure": {"final": true}`)
	slow := a.poll()
	for _, waits := range []string{
		`{"path": "done"}, {"path": "slow", "group": 1}`,
		`{"path": "done", "group": 2}, {"path": "slow", "group": 1}`,
		`{"path": "failed", "group": 1}, {"path": "slow", "group": 1}`,
	} {
		x.advance(`"suspend": true, "waits": [%s]`, waits).has(`{"state": "running", "resolved": [{}]}`)
	}
	const waits = `"waits": [{"path": "done", "group": 1, "settle": true}, {"path": "failed", "group": 1, "settle": true}, {"path": "slow", "group": 1, "settle": true}]`
	x.suspend(waits)
	slow.finish(`"result": 2`)
	a.poll().advance(`"suspend": true, ` + waits).has(`{"state": "running", "resolved": [{"value": 1}, {}, {"value": 2}]}`)
}

// Only a prune below format 8 deletes the children of an unfinished job.
func TestSuspension_SurvivesAPruneAndASnapshot(t *testing.T) {
	a := start(t, 1, func(config *node.Config) { config.HoldFormat = 7 })
	a.submit("parent", "")
	x := a.poll()
	for _, name := range []string{"attached", "read", "unread"} {
		x.advance(`"records": [{"path": %q, "spawn": {"job": {"kind": "job"}, "detached": %t}}]`, name, name != "attached")
		a.poll().finish(`"result": %q`, name)
	}
	x.advance(`"waits": [{"path": "attached"}, {"path": "read"}]`).has(`{"resolved": [{}, {}]}`)
	x.suspend(`"records": [{"path": "go", "signal": "go"}], "waits": [{"path": "go"}]`)

	_, err := a.registry.PruneTerminalProcesses(t.Context(), math.MaxInt64)
	check(t, err)
	check(t, a.nodes.Nodes[0].TakeSnapshot(t.Context()))
	a.nodes.Stop(0)
	a.nodes.StartNode(0, a.nodes.Dir(0))
	a.url = "http://" + a.nodes.Nodes[a.nodes.AwaitLeader()].HTTPAddr()

	a.call("SignalJob", `{"job_id": "parent", "name": "go"}`).has(`{"code": null}`)
	x = a.poll()
	x.has(`{"journal": [{}, {}, {}, {"value": "attached"}, {"value": "read"}, {"path": "go"}]}`)
	x.advance(`"waits": [{"path": "unread"}]`).has(`{"resolved": [{"error": {"code": "child_deleted"}}]}`)
}

func TestReadJournal_ReturnsLargeValuesInPages(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("parent", "")
	x, large := a.poll(), strings.Repeat("x", 900_000)
	for _, name := range []string{"a", "b", "c"} {
		x.advance(`"records": [{"path": %q, "spawn": {"job": {"kind": "job"}}}]`, name)
		a.poll().finish(`"result": %q`, large)
	}
	x.advance(`"waits": [{"path": "a"}, {"path": "b"}, {"path": "c"}], "suspend": true`).has(`{"state": "running", "resolved": [{"path": "a"}, {"path": "b"}], "recheck_ms": 1}`)
	x.advance(`"waits": [{"path": "c"}]`).has(`{"resolved": [{"value": %q}]}`, large)
	x.finish(`"release": true`)
	after := a.poll().has(`{"journal": [{}, {}, {}, {"path": "a"}, {"path": "b"}]}`).at("journal_after")
	a.call("ReadJournal", `{"job_id": "parent", "after": %s}`, after).has(`{"journal": [{"path": "c", "value": %q}], "journal_after": null}`, large)
}

func TestPollJobs_UnreplayableEntryMatchesNoCall(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	for key, payload := range map[string]string{"work.outcome:future": `{"kind": "newer"}`, "work.step:2:loop": `{"name": "loop", "value": 2}`, "work.outcome:s/empty": `{"kind": "result"}`} {
		_, err := a.registry.AppendEvent(t.Context(), "j", registry.ProcessEventAppendRequest{EventType: "work.step", Payload: []byte(payload), Replay: &registry.Replay{Key: key}}, nil)
		check(t, err)
	}
	a.poll().has(`{"journal": [{"type": "other"}, {"type": "other"}, {"type": "other"}]}`)
}

func TestBackoff_LimitIsForEachBackoff(t *testing.T) {
	a := start(t, 1, nil)
	const failure = `"records": [{"path": "%d", "failure": {"failure": {"retry_after_ms": %d}}}], "waits": [{"path": "%[1]d"}], "suspend": true, "cleaning_up": true`
	a.submit("j", "")
	x := a.poll()
	for step := range 4 {
		x.advance(failure, step, 2000).has(`{"state": "running"}`)
	}
	a.call("CancelJob", `{"job_id": "j"}`)
	for step := 4; step < 8; step++ {
		x.advance(failure, step, 60_000).has(`{"state": "running"}`)
	}
	x.advance(failure, 8, 120_000).has(`{"state": "ended"}`)
}

func TestAdvanceJobs_ProgressSharesTheLogEntryOfAResult(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.poll()
	applied := func() (index uint64) {
		check(t, a.nodes.Nodes[0].Read(t.Context(), func(v fsm.View) { index = v.Position().Index }))
		return index
	}
	const requests = 20
	before := applied()
	for i := range requests {
		a.call("AdvanceJobs", `{"attempts": [{"lease": %s, "records": [{"progress": %d, "progress_number": %[2]d}, {"path": "%[2]d", "result": 1}]}]}`, x.at("lease"), i).
			has(`{"statuses": [{"state": "running"}]}`)
	}
	if entries := applied() - before; entries >= 2*requests { // the leader adds a few of its own
		t.Errorf("%d requests took %d log entries", requests, entries)
	}
	a.get("j").has(`{"progress": %d}`, requests-1)
}

func TestAdvanceJobs_RejectedProgressCostsNoResult(t *testing.T) {
	a := start(t, 1, nil)
	a.call("RegisterProcess", `{"registration": {"id": "j", "input": {"type": "external"}, "disposition": "rerunnable", "identity": {"kind": "job"},
		"event_types": [{"name": "work.progress", "payload_schema": {"schema": {"type": "string"}}}]}}`)
	a.poll().advance(`"records": [{"progress": 1}, {"path": "charge", "result": 1}]`).has(`{"state": "ended"}`)
	events, err := jobs.ReadEvents(t.Context(), a.nodes.Nodes[0], "j", 0)
	check(t, err)
	if journal.Load(events).Outcome("charge") == nil {
		t.Error("the step has run, but its result is not stored")
	}
}
