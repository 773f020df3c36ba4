package jobapi_test

import "testing"

// receive takes the next signal "message", which must have the given value.
func (x attempt) receive(value int) {
	x.t.Helper()
	offer := x.advance(`"records": [{"path": "m", "signal": "message"}], "waits": [{"path": "m"}]`).at("offers", 0).has(`{"value": %d}`, value)
	x.advance(`"waits": [{"path": "m", "offer_id": %s}]`, offer.at("offer_id")).has(`{"resolved": [{"value": %d}]}`, value)
}

func TestContinueAsNew_ARetriedSignalArrivesOnce(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	signal := func(value int, id string) reply {
		return a.call("SignalJob", `{"job_id": "j", "name": "message", "value": %d, "request_id": %q}`, value, id)
	}
	for value, id := range []string{"a", "b", "c"} {
		signal(value, id)
	}
	for value := range 3 {
		x := a.poll()
		x.receive(value)
		x.finish(`"next_input": %d`, value).has(`{"state": "ended"}`)
		signal(0, "a").has(`{"code": null}`)
	}
	signal(9, "a").has(`{"code": "ReplayConflict"}`)
	x := a.poll()
	x.has(`{"input": 2, "attempt": 1, "journal": []}`)
	x.finish(`"result": true`)
	signal(1, "b").has(`{"code": null}`)
	signal(3, "d").has(`{"code": "Terminal"}`)
	if warnings := a.record("j").Runs.Warnings; len(warnings) > 0 {
		t.Errorf("the warnings are %q", warnings)
	}
}

func TestContinueAsNew_RejectsAHandlerThatHasNotReachedItsSignal(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	a.call("SignalJob", `{"job_id": "j", "name": "message", "value": 1}`)
	x := a.poll()
	x.receive(1)
	x.finish(`"next_input": null, "unreached": ["m"]`)
	a.get("j").has(`{"error": {"code": "step_changed"}}`)
}

func TestContinueAsNew_LosesToACancelRequest(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.poll()
	a.call("CancelJob", `{"job_id": "j"}`)
	x.finish(`"next_input": 1`)
	a.get("j").has(`{"state": "cancelled"}`)
}

func TestSignalOrSubmitJob_PassesUnreadSignalsOn(t *testing.T) {
	a := start(t, 1, nil)
	a.accept = "derived-keys"
	send := func(id string, value int) reply {
		return a.twice("SignalOrSubmitJob", `{"job": {"kind": "job", "id": %q, "unique": {"key": "k"}}, "name": "message", "value": %d}`, id, value)
	}
	send("a", 1).has(`{"id": "a"}`)
	x := a.poll()
	x.receive(1)
	send("b", 2).has(`{"id": "a", "duplicate": true}`)
	x.finish(`"result": true`)
	next := a.poll()
	next.receive(2)
	a.get("a").has(`{"successor": %s}`, next.at("lease", "job_id"))
	a.call("SignalOrSubmitJob", `{"job": {"kind": "job"}, "name": "message"}`).has(`{"code": "InvalidArgument"}`)
}
