package jobapi_test

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// outlook lists all waits.
func (x *workflowRun) outlook(waits string) reply {
	x.t.Helper()
	return x.advance(`"omitted": {}, "waits": [%s]`, waits).at("outlook")
}

// omitting asks for a suspension, with the cursor of an outlook and the other fields of omitted.
func (x *workflowRun) omitting(outlook reply, omitted, waits string) reply {
	x.t.Helper()
	return x.advance(`"suspend": true, "omitted": {"cursor": %s, %s}, "waits": [%s]`, outlook.at("cursor"), omitted, waits)
}

func placeholder(path string, wait reply) string {
	return fmt.Sprintf(`{"path": %q, "not_before": %s}`, path, wait.at("key"))
}

func TestOmittedWaits_NeedFormat6(t *testing.T) {
	a := start(t, 1, func(c *node.Config) { c.HoldFormat = 5 })
	a.call("SubmitJobs", `{"jobs": [{"kind": "flow", "id": "j"}]}`)
	a.nextRun().has(`{"workflow": {"may_omit_waits": null}}`)
}

func TestOmittedWaits_NothingOvertakesThePlaceholder(t *testing.T) {
	a, x := beginWorkflow(t)
	x.has(`{"workflow": {"may_omit_waits": true}}`)
	started := x.write(`{"path": "a", "timer_ms": 0}, {"path": "b", "timer_ms": 0}, {"path": "far", "timer_ms": 600000}`)
	outlook := x.outlook(`{"path": "a"}, {"path": "b"}, {"path": "far"}`)
	due, far := placeholder("b", outlook.at("waits", 1)), outlook.at("waits", 2)
	const timers, heldBack = `"children": false`, `{"state": "running", "offers": [], "timer_due": null, "recheck_ms": 1}`
	x.omitting(outlook, timers, `{"path": "a"}, `+due).has(`{"offers": [{"path": "a"}]}`)
	x.omitting(outlook, timers, due+`, {"path": "a"}`).has(heldBack).has(`{"outlook": {"waits": [{"index": 1}]}}`)
	x.omitting(outlook, timers, due).has(heldBack)
	x.advance(`"omitted": {}, "waits": [%s], "until_ms": %s`, due, started.at("turns", "at_ms")).has(heldBack)
	x.omitting(outlook, timers, placeholder("far", far)).has(`{"state": "suspended"}`)
	far.has(`{"ready_ms": %d}`, a.record("j").Runs.NotBeforeMs)
}

func TestOmittedWaits_NothingOvertakesASignal(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write(`{"path": "a", "signal": "a"}, {"path": "b", "signal": "b"}`)
	const signals = `"signals": ["a", "b"]`
	outlook := x.outlook(`{"path": "a"}, {"path": "b"}`).has(`{"waits": [{"missing": 1}, {"missing": 1}]}`)
	x.omitting(outlook, signals, "").has(`{"state": "suspended"}`)
	x.signal("b", "1")
	x.signal("a", "2")

	a.nodes.Stop(0) // the cursor outlives the attempt and the leader
	a.nodes.StartNode(0, a.nodes.Dir(0))
	a.url = "http://" + a.nodes.Nodes[a.nodes.AwaitLeader()].HTTPAddr()
	x = a.nextRun()
	const arrived = `{"state": "running", "offers": [], "recheck_ms": 1, "outlook": {"signals": ["b", "a"]}}`
	x.omitting(outlook, signals, "").has(arrived)
	outlook = x.omitting(outlook, signals, `{"path": "a"}`).has(arrived).at("outlook")
	x.omitting(outlook, signals, placeholder("a", outlook.at("waits", 0))+`, {"path": "b"}`).has(`{"offers": [{"path": "b"}], "outlook": {"signals": []}}`)
}

func TestOmittedWaits_NothingOvertakesAChild(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write(numberedItems(3, spawnRecord))
	const children = `"children": true`
	outlook := x.outlook(numberedItems(3, `{"path": "c%d", "group": 1, "settle": true}`)).has(`{"waits": [{"missing": 3}]}`)
	good, bad := a.pollForPermits(), a.pollForPermits()
	good.finish(`"result": 1`)
	bad.finish(`"failure": {"final": true}`)
	x.write(`{"path": "t", "timer_ms": 0}`)
	outlook = x.omitting(outlook, children, `{"path": "t"}`).has(`{"state": "running", "offers": []}`).at("outlook")
	outlook.has(`{"children": [%s], "failed_children": [%s], "needs_children": false}`, good.at("lease", "job_id"), bad.at("lease", "job_id"))
	x.omitting(outlook, children, `{"path": "t"}`).has(`{"offers": [{"path": "t"}]}`)
	x.omitting(outlook, children, "").has(`{"state": "running", "outlook": {"children": [], "failed_children": [], "needs_children": true}}`)
}

func TestOmittedWaits_ThePlaceholderEndsABatchOfChildren(t *testing.T) {
	a, x := beginWorkflow(t)
	spawned := x.write(numberedItems(3, spawnRecord)).at("recorded")
	waits := numberedItems(3, `{"path": "c%d"}`)
	outlook := x.outlook(waits)
	for i := range 3 {
		a.call("CancelJob", `{"job_id": %s}`, spawned.at(i, "child_id"))
	}
	const children = `"children": true`
	outlook = x.omitting(outlook, children, waits).at("outlook")
	if failed := outlook.at("failed_children"); len(failed.value.([]any)) != 3 {
		t.Fatalf("the canceled children are %s", failed)
	}
	// The placeholder of a group may have the path of a listed wait.
	x.omitting(outlook, children, `{"path": "c0"}, `+placeholder("c0", outlook.at("waits", 1))+`, {"path": "c2"}`).has(`{"offers": [{"path": "c0"}]}`)
}

func TestOmittedWaits_ManyChildrenDelayTheSuspension(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write(numberedItems(400, spawnRecord))
	outlook := x.outlook("")
	x.write("")
	status := x.omitting(outlook, `"children": true`, "")
	for status.at("outlook", "needs_children").value == false {
		status = x.omitting(outlook, `"children": true`, "")
	}
	nowMs, err := strconv.ParseUint(status.at("now_ms").String(), 10, 64)
	check(t, err)
	if idleMs := nowMs - a.record("j").UpdatedAtMs; idleMs < 20 {
		t.Errorf("the node asked for the children after %d ms", idleMs)
	}
}

func TestOmittedWaits_AreListedAfterTooManyArrivals(t *testing.T) {
	a, x := beginWorkflow(t)
	outlook := x.outlook("")
	request, _, err := jobs.SignalRequest("j", "s", registry.JSON("1"))
	check(t, err)
	signal := []registry.Operation{operation.AppendEvent{ProcessID: "j", Request: request}}
	for range 11 {
		_, err := a.registry.Batch(t.Context(), slices.Repeat(signal, 100))
		check(t, err)
	}
	x.omitting(outlook, `"signals": ["s"]`, "").has(`{"state": "running", "outlook": {"cursor": "", "signals": []}}`)
}

func TestOmittedWaits_OnlyAUniformGroupThatHasWonIsDivisible(t *testing.T) {
	_, x := beginWorkflow(t)
	x.signal("s", "1")
	x.write(`{"path": "s", "signal": "s"}, {"path": "again", "signal": "s"}, ` + numberedItems(2, `{"path": "t%d", "timer_ms": 0}`))
	timers := numberedItems(2, `{"path": "t%d", "group": 1}`)
	x.outlook(timers).has(`{"waits": [{"divisible": true}]}`)
	x.outlook(timers + `, {"path": "s"}`).has(`{"waits": [{"divisible": false}, {"index": 2}]}`)
	x.outlook(timers + `, {"path": "s", "group": 1}`).has(`{"waits": [{"divisible": false}]}`)
	x.outlook(`{"path": "s", "group": 1}, {"path": "again", "group": 1}`).has(`{"waits": [{"missing": 1, "divisible": false}]}`)
}

func TestOmittedWaits_AreListedBeforeABackoffIsWaived(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write(`{"path": "a", "failure": {"failure": {"retry_after_ms": 600000}}}`)
	outlook := x.outlook(`{"path": "a"}`)
	x.suspend(`"waits": [{"path": "a"}]`)
	_, err := a.registry.UpdateProcess(t.Context(), "j", registry.ProcessUpdate{NotBefore: new(registry.Moment)})
	check(t, err)
	x = a.nextRun()
	outlook = x.omitting(outlook, `"signals": []`, `{"path": "a"}`).has(`{"resolved": [], "outlook": {"cursor": ""}}`).at("outlook")
	x.omitting(outlook, `"signals": []`, `{"path": "a"}`).has(`{"resolved": [{"path": "a"}]}`)
}

func TestOmittedWaits_BadCursorsAndKeys(t *testing.T) {
	a, x := beginWorkflow(t)
	for _, cursor := range []string{"nonsense", "99.1.1", fmt.Sprint("0.1.", uint64(distantMs))} {
		x.advance(`"suspend": true, "until_ms": 1, "omitted": {"cursor": %q, "signals": ["s"], "children": true}`, cursor).
			has(`{"state": "running", "timer_due": null, "outlook": {"cursor": ""}}`)
	}
	x.advance(`"omitted": {}, "waits": [{"path": "a", "not_before": "soon"}]`)
	a.get("j").has(`{"job": {"error": {"code": "invalid_step"}}}`)
}
