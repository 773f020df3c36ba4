package jobapi_test

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestFinishJobs_ReplayFailureUsesNoAttempt(t *testing.T) {
	a := start(t, 1, nil)
	release := func(id string) {
		_, err := a.registry.UpdateProcess(t.Context(), id, registry.ProcessUpdate{NotBefore: new(registry.Moment)})
		check(t, err)
	}
	a.submit("j", `, "attempts": 1, "backoff": {"first_ms": 1}`)
	for _, code := range []string{"replay_restarted", "replay_diverged"} {
		a.poll().finish(`"failure": {"code": %q}`, code)
		a.get("j").has(`{"state": "running", "failures": 0, "error": {"code": %q}}`, code)
		release("j")
	}
	// A parent can fail with the code of its child.
	a.poll().finish(`"failure": {"code": "replay_diverged", "final": true}`)
	a.get("j").has(`{"state": "failed"}`)

	a.submit("once", `, "once": true`)
	x := a.poll()
	x.heartbeat(0)
	x.finish(`"failure": {"code": "replay_diverged"}`)
	a.get("once").has(`{"state": "failed", "error": {"code": "replay_diverged"}}`)

	a.submit("cleans", `, "cleanup_timeout_ms": 600000`)
	x = a.poll()
	a.call("CancelJob", `{"job_id": "cleans"}`)
	x.finish(`"failure": {"code": "replay_restarted"}, "cleaning_up": true`)
	a.get("cleans").has(`{"state": "running"}`)
}

func TestContinue_IsRejectedAfterACleanup(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.poll()
	a.call("CancelJob", `{"job_id": "j"}`)
	x.advance(`"records": [{"path": "charge", "result": 1}, {"path": "refund", "result": 1, "cleanup": true}], "cleaning_up": true`)
	x.finish(`"failure": {}, "cleaning_up": true`)
	_, err := a.registry.ContinueProcess(t.Context(), "j", registry.Continuation{})
	if err == nil || !strings.Contains(err.Error(), "--force --from refund") {
		t.Errorf("the continue returned %v", err)
	}
	_, err = a.registry.ContinueProcess(t.Context(), "j", registry.Continuation{From: "refund", Force: true})
	check(t, err)
	a.poll().has(`{"journal": [{"path": "charge"}]}`)
}

func TestContinue_IsRejectedAfterACompensation(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.poll()
	x.advance(`"records": [{"path": "refund", "spawn": {"job": {"kind": "job"}, "compensating": true}}]`)
	a.poll().finish(`"result": 1`)
	x.finish(`"failure": {"final": true}`)
	if _, err := a.registry.ContinueProcess(t.Context(), "j", registry.Continuation{}); err == nil {
		t.Error("a plain continue has kept the compensation")
	}
	_, err := a.registry.ContinueProcess(t.Context(), "j", registry.Continuation{From: "work.end"})
	check(t, err)
	a.poll().finish(`"failure": {"final": true}`)
	_, err = a.registry.ContinueProcess(t.Context(), "j", registry.Continuation{})
	check(t, err)
}

func TestFinishJobs_StoresTheVerdictOfAWorkflow(t *testing.T) {
	a := start(t, 1, nil)
	const verdict = `"workflow":{"discard":[2,9],"obstacle":"undo"}`
	for id, c := range map[string]struct {
		requested, received bool
		causes              string
		want                registry.ProcessAwaitOutput
	}{
		"failed":    {want: registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Message: "own"}},
		"exhausted": {causes: `"pay"`, want: registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassResourceLimit, Message: "own"}},
		"requested": {requested: true, want: registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: "stop"}},
		"replayed":  {received: true, want: registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: "own"}},
	} {
		a.submit(id, `, "cleanup_timeout_ms": 600000`)
		x := a.poll()
		x.advance(`"records": [{"path": "pay", "failure": {"failure": {}, "attempts": 1}}]`)
		if c.requested {
			a.call("CancelJob", `{"job_id": %q, "reason": "stop"}`, id)
		}
		x.finish(`"failure": {"message": "own", "final": true, "causes": [%s]}, "workflow": {"canceled": %v, "discard": [9, 2], "obstacle": "undo"}`, c.causes, c.received)
		got := a.record(id).Status.AwaitOutput
		if got == nil || got.Kind != c.want.Kind || got.Class != c.want.Class || got.Message != c.want.Message {
			t.Fatalf("%s: the output is %+v", id, got)
		}
		if raw := string(got.Raw); !strings.Contains(raw, verdict) || !strings.Contains(raw, c.causes) {
			t.Errorf("%s: the raw output is %s", id, raw)
		}
	}
}
