package jobapi_test

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	withLanguage    = `"kinds": ["job"], "language": "ruby"`
	withoutLanguage = `"kinds": ["job"]`
)

// plainRun checks the attempt that a worker with a language gets.
func (a *api) plainRun(want string) *workflowRun {
	a.t.Helper()
	return &workflowRun{attempt: a.dispatches(withLanguage, want)}
}

func (a *api) expectJournal(id, want string) {
	a.t.Helper()
	if got := a.record(id).Runs.Journal; got != want {
		a.t.Errorf("the journal of %s is %q, want %q", id, got, want)
	}
}

func TestPlainTurns_JobWithoutCalls(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.plainRun(`{"strict": true, "cleanup_ms": 0, "workflow": {"plain": true, "without_turns": null}}`)
	x.finish(`"release": true`)
	a.dispatches(withoutLanguage, `{"strict": false, "workflow": null}`).finish(`"result": 1`).has(`{"state": "ended"}`)
	a.expectJournal("j", "")
	a.pollDeclaring(`"kinds": ["job"], "language": "a language whose name is far too long"`).has(`{"code": "TooLarge"}`)
}

func TestPlainTurns_SuspendsAndReplays(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.plainRun(`{}`)
	// Calls that were queued before the handler's own code are stored without turns.
	x.advance(`"records": [{"path": "go", "signal": "go"}, {"path": "kid", "spawn": {"job": {"kind": "other"}, "detached": true}, "digest": "d"}]`).has(`{"state": "running"}`)
	a.expectJournal("j", registry.JournalTurns)
	x.write(``) // the start of a step
	x.write(`{"path": "a", "result": 1}`, "a")
	x.suspend(`"waits": [{"path": "go"}]`)
	x.signal("go", "7")

	a.pollDeclaring(withoutLanguage).has(`{"attempts": []}`)
	a.pollDeclaring(`"kinds": ["job"], "language": "go"`).has(`{"attempts": []}`)
	x = a.plainRun(`{"workflow": {"plain": true, "without_turns": null}, "journal": [
		{"path": "go"}, {"path": "kid"}, {"turns": {"inputs": []}}, {"path": "a"}, {"turns": {"inputs": ["a"]}}]}`)
	x.takeAll(x.advance(`"waits": [{"path": "go"}]`)).has(`{"recorded": [{"value": 7}], "turns": {"inputs": ["go"]}}`)
	x.advance(`"trace": [{"type": "called", "path": "b"}]`)
	a.get("j").has(`{"state": "failed", "error": {"code": "invalid_step"}}`)
}

func TestPlainTurns_ExampleOfTheSpecification(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.plainRun(`{}`)
	x.signal("approve", "true")
	x.write(`{"path": "charge", "result": 20}`, "charge").has(`{"turns": {"inputs": ["charge"]}}`)
	x.advance(`%s, "waits": [{"path": "approve"}]`, x.nextWrite(`{"path": "approve", "signal": "approve"}`)).
		has(`{"offers": [{"path": "approve", "offer_id": "1 approve", "value": true}]}`)
	x.write(`{"path": "approve", "take": "1 approve"}`, "approve").has(`{"turns": {"inputs": ["approve"]}}`)
}

func TestPlainTurns_CancellationDuringOwnCode(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", `, "cleanup_timeout_ms": 600000`)
	x := a.plainRun(`{}`)
	a.call("CancelJob", `{"job_id": "j", "reason": "why"}`)
	x.write(`{"path": "work.cancel/1.0", "canceled": "why"}`, "work.cancel/1.0").has(`{"turns": {"inputs": ["work.cancel/1.0"]}}`)
	x.finish(`"failure": {}, "cleaning_up": true, "workflow": {"canceled": true, "discard": [1]}`).has(`{"state": "ended"}`)
	a.get("j").has(`{"state": "cancelled"}`)
}

func TestPlainTurns_ContinueFollowsTheVerdict(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.plainRun(`{}`)
	x.write(`{"path": "a", "result": 1}`, "a")
	failed := x.write(`{"path": "b", "failure": {"failure": {"final": true}}}`, "b").at("recorded", 0, "sequence")
	x.finish(`"failure": {"final": true, "causes": ["b"]}, "workflow": {"discard": [%s]}`, failed)
	_, err := a.registry.ContinueProcess(t.Context(), "j", registry.Continuation{})
	check(t, err)
	a.pollDeclaring(withoutLanguage).has(`{"attempts": []}`)
	a.plainRun(`{"workflow": {"plain": true, "continued": true}, "journal": [{"path": "a"}, {"turns": {"inputs": ["a"]}}, {"turns": {"inputs": ["b"]}}]}`)
}

func TestPlainTurns_AtMostOnceCannotWait(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", `, "once": true`)
	x := &workflowRun{attempt: a.dispatches(withLanguage+", "+declaresWorkflow, `{"confirm_start": true, "workflow": {"plain": true}}`)}
	x.write(`{"path": "a", "failure": {"attempts": 2, "failure": {"retry_after_ms": 3600000}}}`, "a").has(`{"turns": {"inputs": []}}`)
	x.advance(`"waits": [{"path": "a"}], "suspend": true`).has(`{"state": "running"}`)
	x.advance(`"records": [{"path": "go", "signal": "go"}], "waits": [{"path": "go"}], "suspend": true`)
	a.get("j").has(`{"state": "failed", "error": {"code": "cannot_wait"}}`)
}

func TestPlainTurns_LeavesASequentialJournalToTheWorker(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	old := a.poll()
	old.advance(`"records": [{"path": "a", "result": 1}], "trace": [{"type": "called", "path": "a"}]`)
	old.finish(`"release": true`)
	x := a.plainRun(`{"workflow": {"without_turns": true}, "journal": [{"path": "a"}]}`)
	x.finish(`"failure": {"code": "journal_outdated"}`)
	a.expectJournal("j", registry.JournalTrace)

	_, err := a.registry.UpdateProcess(t.Context(), "j", registry.ProcessUpdate{Lenient: true})
	check(t, err)
	x = a.plainRun(`{"workflow": {"without_turns": true}}`)
	x.write(``, "a").has(`{"turns": {"inputs": ["a"]}}`)
	x.finish(`"release": true`)
	a.plainRun(`{"workflow": {"without_turns": null}}`)
}

func TestPlainTurns_ReleasesAnOverlappingJournal(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	old := a.poll()
	old.advance(`"records": [{"path": "a", "result": 1}], "trace": [{"type": "called", "path": "a"}, {"type": "called", "path": "b", "overlapped": true}]`)
	old.finish(`"release": true`)
	a.pollDeclaring(withLanguage).has(`{"attempts": []}`)
	if runs := a.record("j").Runs; runs.Journal != registry.JournalTrace || runs.Failures != 0 || runs.LastFailure.Code != "journal_outdated" {
		t.Errorf("the runs are %+v", runs)
	}
	a.dispatches(withoutLanguage, `{"workflow": null, "strict": false}`).finish(`"release": true`)

	_, err := a.registry.UpdateProcess(t.Context(), "j", registry.ProcessUpdate{Lenient: true})
	check(t, err)
	a.plainRun(`{"strict": false, "workflow": {"without_turns": true}}`)
}

func TestPlainTurns_NeedsItsFormat(t *testing.T) {
	a := start(t, 1, func(config *node.Config) { config.HoldFormat = 7 })
	a.pollDeclaring(withLanguage).has(`{"code": "Unsupported"}`)
	a.call("HeartbeatJobs", `{"worker": {"id": "w", %s}}`, withLanguage).has(`{"code": null}`)
	a.call("ListWorkers", `{}`).has(`{"workers": [{"awaits_format": true}]}`)
}

func TestPlainTurns_ReleasesTheCleanupOfALenientJob(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", `, "cleanup_timeout_ms": 600000`)
	old := a.poll()
	a.call("CancelJob", `{"job_id": "j", "reason": "why"}`)
	old.advance(`"records": [{"path": "a", "interrupted": {"message": "canceled"}}], "trace": [{"type": "called", "path": "a"}]`)
	old.finish(`"release": true`)
	_, err := a.registry.UpdateProcess(t.Context(), "j", registry.ProcessUpdate{Lenient: true})
	check(t, err)
	a.pollDeclaring(withLanguage).has(`{"attempts": []}`)
	a.expectJournal("j", registry.JournalTrace)
}
