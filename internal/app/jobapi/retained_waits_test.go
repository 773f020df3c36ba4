package jobapi_test

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/jobapi"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	noChanges = `"added": []`
	missed    = `{"state": "running", "wait_token": "", "offers": [], "recheck_ms": 1}`
	suspended = `{"state": "suspended"}`
)

// beginLongWorkflow returns a run whose journal is cached.
func beginLongWorkflow(t *testing.T) (*api, *workflowRun) {
	a, x := beginWorkflow(t)
	x.pad("long", 5000)
	return a, x
}

// change asks once for a suspension, with the token of a status and perhaps a listed wait.
func (x *workflowRun) change(status reply, changes string, listed ...string) reply {
	x.t.Helper()
	token, _ := status.at("wait_token").value.(string)
	const request = `{"attempts": [{"lease": %s, "suspend": true, "wait_changes": {"token": %q, %s}, "waits": [%s]}]}`
	return x.api.call("AdvanceJobs", request, x.at("lease"), token, changes, cmp.Or(listed...)).at("statuses", 0)
}

func addedChildren(count, group int) string {
	return fmt.Sprintf(`"added": [%s]`, numberedItems(count, `{"id": %[1]d, "path": "c%[1]d", "group": `+fmt.Sprint(group)+`}`))
}

func TestRetainedWaits_ATokenIsValidOnce(t *testing.T) {
	a, x := beginLongWorkflow(t)
	x.write(`{"path": "a", "signal": "a"}, {"path": "b", "signal": "b"}, {"path": "t", "timer_ms": 600000}`)
	const all = `"added": [{"id": 1, "path": "a"}, {"id": 2, "path": "b"}, {"id": 3, "path": "t"}]`
	empty := x.advance(`"waits": [{"path": "a"}]`).has(`{"wait_token": ""}`)
	first := x.change(empty, all).has(suspended)
	if runs := a.record("j").Runs; runs.NotBeforeMs == 0 || len(runs.Parked.Signals) != 2 {
		t.Fatalf("the job waits for %+v until %d", runs.Parked, runs.NotBeforeMs)
	}
	x.signal("b", `"bad"`)
	x.signal("a", "1")
	x = a.nextRun()
	status := x.change(first, noChanges).has(`{"offers": [{"path": "b"}]}`)
	x.change(first, noChanges).has(missed)
	status = x.change(status, fmt.Sprintf(`"rejected": [{"path": "b", "offer_id": %s, "rejection": "no"}]`, status.at("offers", 0, "offer_id")))
	x.takeAll(status).has(`{"recorded": [{"path": "a", "value": 1}]}`)
	x.change(empty, all).has(`{"state": "running", "resolved": [{"path": "a"}], "wait_token": ""}`) // a delayed copy
	x.change(status, `"removed": [1]`).has(suspended)
}

func TestRetainedWaits_AreCountedAndBounded(t *testing.T) {
	a, x := beginLongWorkflow(t)
	x.write(`{"path": "t", "timer_ms": 0}`)
	const all, size = `"added": [{"path": "t"}]`, "holdfast_journal_cache_bytes"
	before := a.metric(size)
	oldest := x.change(reply{}, all)
	one := a.metric(size) - before
	for range 4 {
		x.change(reply{}, all)
	}
	if total := a.metric(size) - before; one == 0 || total != 4*one {
		t.Errorf("one set has %d bytes, and five have %d", one, total)
	}
	x.change(oldest, noChanges).has(missed)
	x.change(reply{}, `"added": [{"path": "unknown"}]`).has(`{"state": "ended", "error": {"code": "invalid_step"}}`)
}

func TestRetainedWaits_ANewLeaderStillStoresRejections(t *testing.T) {
	a, x := beginLongWorkflow(t)
	x.write(`{"path": "s", "signal": "s"}`)
	x.signal("s", `"bad"`)
	x.signal("s", "1")
	const all = `"added": [{"path": "s"}]`
	status := x.change(reply{}, all)
	a.nodes.Stop(0)
	a.nodes.StartNode(0, a.nodes.Dir(0))
	a.url = "http://" + a.nodes.Nodes[a.nodes.AwaitLeader()].HTTPAddr()
	rejected := fmt.Sprintf(`"rejected": [{"path": "s", "offer_id": %s, "rejection": "no"}]`, status.at("offers", 0, "offer_id"))
	status = x.change(status, rejected).has(missed)
	x.change(status, all).has(`{"offers": [{"value": 1}]}`)
}

func TestRetainedWaits_NeverEvictTheirJournal(t *testing.T) {
	a := start(t, 1, func(c *node.Config) { c.Limits.StateBytes = 8 * jobapi.MinCacheBytes })
	a.call("SubmitJobs", `{"jobs": [{"kind": "flow", "id": "j"}]}`)
	x := a.nextRun()
	x.pad("long", 5000)
	x.write(`{"path": "t", "timer_ms": 0}`)
	all := fmt.Sprintf(`"added": [%s]`, numberedItems(15_000, `{"id": %d, "path": "t"}`))
	older, newer := x.change(reply{}, all), x.change(reply{}, all)
	x.change(older, noChanges).has(missed)
	x.change(newer, noChanges).has(`{"offers": [{"path": "t"}]}`)
}

func TestRetainedWaits_NoticeChildren(t *testing.T) {
	a, x := beginLongWorkflow(t)
	spawned := x.write(numberedItems(3, spawnRecord)).at("recorded")
	status := x.change(reply{}, addedChildren(3, 0)).has(suspended)
	a.call("CancelJob", `{"job_id": %s}`, spawned.at(2, "child_id"))
	x = a.nextRun()
	status = x.change(status, noChanges).has(`{"offers": [{"path": "c2"}]}`)
	x.takeAll(status)
	a.pollForPermits().finish(`"result": 1`)
	a.pollForPermits().finish(`"result": 1`)
	x.change(status, `"removed": [2]`).has(`{"offers": [{}, {}]}`)
}

func TestRetainedWaits_ManyChildrenDelayTheSuspension(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write(numberedItems(400, spawnRecord))
	x.write("")
	idleSinceMs := a.record("j").UpdatedAtMs
	status := x.change(reply{}, addedChildren(400, 0))
	for status.at("state").value == "running" {
		status = x.change(status, noChanges)
	}
	status.has(suspended)
	if idleMs := a.record("j").Runs.PastLeases[0].EndedAtMs - idleSinceMs; idleMs < 20 {
		t.Errorf("the job was suspended after %d ms", idleMs)
	}
}

func TestRetainedWaits_OnlyAnOperatorWaivesABackoff(t *testing.T) {
	a, x := beginLongWorkflow(t)
	x.write(`{"path": "t", "timer_ms": 600000}, {"path": "a", "failure": {"failure": {"retry_after_ms": 600000}}}, ` + numberedItems(1, spawnRecord))
	const backoff = `{"path": "a"}`
	status := x.change(reply{}, `"added": [{"id": 1, "path": "t", "group": 1}, {"id": 2, "path": "c0", "group": 1}]`, backoff).has(suspended)
	_, err := a.registry.UpdateProcess(t.Context(), "j", registry.ProcessUpdate{NotBefore: new(registry.Moment)})
	check(t, err)
	x = a.nextRun()
	status = x.change(status, noChanges, backoff).has(`{"resolved": [{"path": "a"}]}`)

	x.write(`{"path": "a", "failure": {"retries": 1, "failure": {"retry_after_ms": 600000}}}`, "a")
	status = x.change(status, noChanges, backoff).has(suspended)
	a.pollForPermits().finish(`"result": 1`)
	a.nextRun().change(status, noChanges, backoff).has(suspended)
}
