package jobapi_test

import "testing"

func TestPermits_AreSettledByTheirRecords(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", `, "budget": {"tokens": 100}`)
	a.pollAs("", 0).has(`{"attempts": []}`) // a worker that does not derive keys
	x := a.pollForPermits()
	x.has(`{"budgeted": true}`)

	const ask = `"waits": [{"path": "a", "permit": {"run": 1, "estimate": {"tokens": 60}}}]`
	x.advance(ask).has(`{"granted": ["a"]}`)
	a.get("j").has(`{"budgets": [{"spent": {"tokens": 0}, "reserved": {"tokens": 60}}]}`)
	x.advance(`"records": [{"path": "a", "result": 1, "settlement": {"run": 1, "usage": {"tokens": 50}}}]`)
	x.advance(ask).has(`{"granted": [], "resolved": [{"path": "a", "done": true}]}`) // a delayed repeat

	x.advance(`"waits": [{"path": "b", "permit": {"run": 2, "estimate": {"tokens": 10}}}]`).has(`{"granted": ["b"]}`)
	x.advance(`"records": [{"path": "b", "release": {"unused": true}, "settlement": {"run": 2}}]`)
	x.advance(`"waits": [{"path": "b", "permit": {"run": 2, "estimate": {"tokens": 10}}}]`).has(`{"stale": ["b"]}`)
	a.get("j").has(`{"usage": {"own": {"tokens": 50}}, "budgets": [{"spent": {"tokens": 50}, "reserved": {"tokens": 0}}]}`)
}

func TestPermits_ADenialOutlastsARaise(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", `, "budget": {"tokens": 10}`)
	x := a.pollForPermits()
	const ask = `"waits": [{"path": "a", "permit": {"run": 1, "estimate": {"tokens": 11}}}]`
	const denied = `{"granted": [], "resolved": [{"path": "a", "done": true, "error": {"code": "budget_exhausted"}}]}`
	x.advance(ask).has(denied)
	a.twice("RaiseBudget", `{"process_id": "j", "add": {"tokens": 5}, "request_id": "r"}`)
	x.advance(ask).has(denied)
	a.get("j").has(`{"budgets": [{"total": {"tokens": 15}}]}`)
}

func TestPermits_OuterStepsAreReleasedOnlyWithTheSuspension(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.poll()
	x.advance(`"records": [{"path": "outer/short", "timer_ms": 0}, {"path": "outer/long", "timer_ms": 60000}]`)
	const wait = `"waits": [{"path": %q}], "on_suspend": [{"path": "outer", "release": {}, "settlement": {"run": 1, "usage": {"tokens": 3}}}]`
	x.advance(wait+`, "suspend": true`, "outer/short").has(`{"state": "running"}`)
	a.get("j").has(`{"usage": null}`)
	x.suspend(wait, "outer/long")
	a.get("j").has(`{"usage": {"own": {"tokens": 3}}}`)
}

func TestPermits_AnInvalidOneFailsTheJob(t *testing.T) {
	a := start(t, 1, nil)
	for id, permit := range map[string]string{
		"unnumbered": `{}`,
		"unit":       `{"run": 1, "estimate": {"a b": 1}}`,
		"key":        `{"run": 1, "limit_keys": ["kind/x"]}`,
	} {
		a.submit(id, "")
		a.poll().advance(`"waits": [{"path": "a", "permit": %s}]`, permit)
		a.get(id).has(`{"state": "failed", "error": {"code": "invalid_step"}}`)
	}
}

func (a *api) pollForPermits() attempt {
	a.t.Helper()
	polled := a.pollAs(`, "derives_keys": true`, 0).at("attempts", 0)
	return attempt{a, polled}
}
