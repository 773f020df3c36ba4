package jobapi_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	spawnRecord = `{"path": "c%d", "spawn": {"job": {"kind": "job"}}}`
	// distantMs is in the year 2096.
	distantMs = 4_000_000_000_000
)

func (a *api) checkSuspended() {
	a.t.Helper()
	if runs := a.record("j").Runs; runs.Parked == nil {
		a.t.Fatalf("the job is not suspended: %+v", runs)
	}
}

func TestWorkflowWait_OffersWhatWasReadyFirst(t *testing.T) {
	a, x := beginWorkflow(t)
	x.signal("early", "1")
	x.signal("late", "2")
	started := x.write(`{"path": "timer", "timer_ms": 0}, {"path": "a", "signal": "late"}, {"path": "b", "signal": "early"}, {"path": "c", "signal": "early"}`)
	const waits = `"suspend": true, "waits": [{"path": "timer"}, {"path": "a"}, {"path": "c"}, {"path": "b"}]`
	x.advance(waits + `, "until_ms": 1`).has(`{"state": "running", "offers": [], "timer_due": true}`)
	x.takeAll(x.advance(waits)).has(`{"recorded": [{"path": "c", "value": 1}]}`)
	x.advance(`"suspend": true, "waits": [{"path": "b"}, {"path": "c"}]`).has(`{"state": "running", "resolved": [{"path": "c"}]}`)
	x.advance(`"waits": [{"path": "timer"}], "until_ms": %s`, started.at("turns", "at_ms")).has(`{"offers": [{"path": "timer"}], "timer_due": null}`)

	offered := x.advance(`"waits": [{"path": "a"}]`)
	a.call("CancelJob", `{"job_id": "j", "reason": "stop"}`)
	x.advance(`"waits": [{"path": "a"}], "until_ms": 1`).has(`{"cancel_reason": "stop", "offers": [], "timer_due": null}`)
	x.takeAll(offered).has(`{"recorded": [{"value": 2}]}`)
	x.advance(`"cleaning_up": true, "until_ms": 1`).has(`{"timer_due": true}`)
}

func TestWorkflowWait_SuspendsOnAnUnnamedTimer(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write("")
	x.write("")
	x.advance(`"turns": {"write": 1}, "suspend": true, "until_ms": %d`, distantMs).has(`{"state": "running"}`) // a delayed copy
	x.suspend(`%s, "until_ms": %d`, x.nextWrite(""), distantMs)
	view := jobs.ServedView(new(a.record("j")))
	if want := (registry.OpenWait{Type: jobs.AwaitsTime, UntilMs: distantMs}); view.Phase != registry.PhaseWaiting || view.Waits[0] != want {
		t.Errorf("the view is %+v", view)
	}
}

func TestWorkflowWait_AGroupTakesDistinctSignals(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write(`{"path": "a", "signal": "s"}, {"path": "b", "signal": "s"}, ` + numberedItems(2, spawnRecord))
	const waits = `"waits": [{"path": "a", "group": 1}, {"path": "b", "group": 1 %s}, {"path": "c0", "group": 1}, {"path": "c1", "group": 1}]`
	x.signal("s", "1")
	x.suspend(waits, "")
	a.pollForPermits().finish(`"result": 5`)
	a.checkSuspended()
	a.pollForPermits().finish(`"result": 5`)
	a.nextRun().suspend(waits, "")
	a.checkSuspended()

	x.signal("s", `"bad"`)
	x.signal("s", "3")
	x = a.nextRun()
	bad := x.advance(waits, "").at("offers", 3).has(`{"path": "b", "value": "bad"}`)
	offered := x.advance(waits, fmt.Sprintf(`, "offer_id": %s, "rejection": "no"`, bad.at("offer_id")))
	x.takeAll(offered).has(`{"recorded": [{"value": 5}, {"value": 5}, {"value": 1}, {"value": 3}], "turns": {"inputs": ["c0", "c1", "a", "b"]}}`)
}

func TestWorkflowWait_AFailedGroupTakesNoSignal(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write(`{"path": "s", "signal": "s"}, {"path": "t", "timer_ms": 600000}, ` + numberedItems(1, spawnRecord))
	x.signal("s", "1")
	a.pollForPermits().finish(`"failure": {"code": "broken", "final": true}`)
	const waits = `"waits": [{"path": "s", "group": 1, "settle": %[1]t}, {"path": "t", "group": 1, "settle": %[1]t}, {"path": "c0", "group": 1, "settle": %[1]t}]`
	x.advance(waits, true).has(`{"offers": []}`)
	x.takeAll(x.advance(waits, false)).has(`{"recorded": [{"type": "child", "error": {"code": "broken"}}]}`)
}

func TestWorkflowWait_OffersChildrenUpToAnotherWait(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write(numberedItems(3, spawnRecord))
	a.pollForPermits().finish(`"result": 1`)
	a.pollForPermits().finish(`"result": 1`)
	x.write(`{"path": "t", "timer_ms": 0}`)
	a.pollForPermits().finish(`"result": 2`)
	offered := x.advance(`"waits": [{"path": "c0"}, {"path": "c1"}, {"path": "t"}, {"path": "c2"}]`)
	x.takeAll(offered).has(`{"recorded": [{"value": 1}, {"value": 1}]}`)
}

func TestWorkflowWait_ALargeGroupIsTakenInParts(t *testing.T) {
	_, x := beginWorkflow(t)
	x.write(numberedItems(100, `{"path": "q%d", "question": true}`))
	x.write(numberedItems(100, `{"path": "q%d/send", "sent_within_ms": 0}`))
	offered := x.advance(`"waits": [%s]`, numberedItems(100, `{"path": "q%d", "group": 1, "settle": true}`))
	x.takeAll(offered).has(`{"turns": {"inputs": [%s]}}`, numberedItems(90, `"q%d"`))
}

func TestWorkflowWait_RoundsAndPermitsBesideAnOffer(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write(`{"path": "q", "question": true}, {"path": "t", "timer_ms": 0}`)
	x.write(`{"path": "q/send", "sent_within_ms": 600000}`)
	a.call("AnswerJob", `{"job_id": "j", "value": "bad"}`)
	offer := x.advance(`"waits": [{"path": "q"}]`).at("offers", 0, "offer_id")
	x.advance(`"waits": [{"path": "t"}, {"path": "q", "offer_id": %s, "rejection": "no"}, {"path": "p", "permit": {"run": 1, "once": true}}]`, offer).
		has(`{"offers": [{"path": "t"}], "resolved": [{"send_path": "q/send 2"}], "granted": ["p"]}`)
}

func TestWorkflowWait_OnlyAnOperatorWaivesABackoff(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write(`{"path": "t", "timer_ms": 600000}, {"path": "a", "failure": {"failure": {"retry_after_ms": 600000}}}, ` + numberedItems(1, spawnRecord))
	x.suspend(`"waits": [{"path": "a"}]`)
	_, err := a.registry.UpdateProcess(t.Context(), "j", registry.ProcessUpdate{NotBefore: new(registry.Moment)})
	check(t, err)
	x = a.nextRun()
	const waits = `"waits": [{"path": "a"}, {"path": "t", "group": 1}, {"path": "c0", "group": 1}]`
	x.advance(`"suspend": true, %s, %s`, waits, x.nextWrite("")).has(`{"state": "running", "resolved": [{"path": "a"}]}`)

	x.write(`{"path": "a", "failure": {"retries": 1, "failure": {"retry_after_ms": 600000}}}`, "a")
	x.suspend(waits)
	a.pollForPermits().finish(`"result": 1`)
	a.nextRun().suspend(waits)
}

func TestWorkflowWait_RetryNeedsAClaimOnlyIfTheJobCanBeSuspended(t *testing.T) {
	a := start(t, 1, nil)
	a.call("SubmitJobs", `{"jobs": [{"kind": "flow", "id": "j", "limit_keys": ["k"]}]}`)
	x := a.nextRun()
	x.write(`{"path": "a", "failure": {"failure": {"retry_after_ms": 1}}}, {"path": "t", "timer_ms": 1}`)
	nodetest.Eventually(t, "the timer is due, and so the retry", func() error {
		if status := x.advance(`"waits": [{"path": "t"}]`).String(); !strings.Contains(status, "offer_id") {
			return fmt.Errorf("no offer in %s", status)
		}
		return nil
	})
	const retried = `{"state": "running", "resolved": [{"path": "a"}]}`
	x.advance(`"waits": [{"path": "a"}]`).has(retried)
	x.advance(`"suspend": true, "waits": [{"path": "a"}, {"path": "t"}]`).has(retried)
	x.advance(`"suspend": true, "waits": [{"path": "a"}]`)
	a.nextRun().advance(`"suspend": true, "waits": [{"path": "a"}]`).has(retried)
}

func TestJitter_ShortensOnlyABackoff(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	a.poll().advance(`"records": [{"path": "exact", "failure": {"failure": {"retry_after_ms": 60000}, "jitter": true}}, %s]`,
		numberedItems(20, `{"path": "s%d", "failure": {"failure": {}, "backoff": {"first_ms": 60000}, "jitter": true}}`))
	events, err := jobs.ReadEvents(t.Context(), a.registry, "j", 0)
	check(t, err)
	delays := make(map[uint64]bool)
	for i := range events {
		retry := journal.Parse(&events[i])
		if retry.DelayMs < 30000 || retry.DelayMs > 60000 || retry.Path == "exact" && retry.DelayMs != 60000 {
			t.Errorf("%s waits for %d ms", retry.Path, retry.DelayMs)
		}
		delays[retry.DelayMs] = true
	}
	if len(delays) < 10 {
		t.Errorf("the delays are %v", delays)
	}
}
