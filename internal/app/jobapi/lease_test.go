package jobapi_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/jobapi"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

func TestPollJobs_RepeatGetsTheSameJobsFromANewLeader(t *testing.T) {
	a := startWith(t, nodetest.Start, 3, nil)
	for i := range 3 {
		a.submit(fmt.Sprint("j", i), "")
	}
	const poll = `{` + worker + `, "poll_id": "p", "lease_ms": 600000, "limit": %d, "repeat": true}`
	first := a.call("PollJobs", poll, 2).has(`{"attempts": [{"lease": {"job_id": "j0"}}, {"lease": {"job_id": "j1"}}]}`)
	leader := a.nodes.AwaitLeader()
	a.nodes.Stop(leader)
	a.url = "http://" + a.nodes.Nodes[(leader+1)%3].HTTPAddr()
	a.call("PollJobs", poll, 2).has("%s", first)
	a.call("PollJobs", poll, 0).has("%s", first)
	a.poll().has(`{"lease": {"job_id": "j2"}}`)
}

func TestPollJobs_RepeatEndsTheWaitingOriginal(t *testing.T) {
	a := start(t, 1, nil)
	abandoned := make(chan struct{})
	go func() {
		defer close(abandoned)
		_, _ = a.post(t.Context(), "PollJobs", `{`+worker+`, "poll_id": "p", "lease_ms": 600000, "limit": 1, "wait_ms": 60000}`)
	}()
	nodetest.Eventually(t, "the poll waits", func() error {
		if list, err := a.registry.ListWorkers(t.Context(), registry.WorkerQuery{}); err != nil || len(list.Workers) == 0 {
			return fmt.Errorf("no worker is listed: %v", err)
		}
		return nil
	})
	a.call("PollJobs", `{`+worker+`, "poll_id": "p", "lease_ms": 600000, "repeat": true}`).has(`{"attempts": []}`)
	a.submit("j", "")
	// Nor does an original get the job if it arrives after its repeat.
	a.call("PollJobs", `{`+worker+`, "poll_id": "p", "lease_ms": 600000, "limit": 1}`).has(`{"attempts": []}`)
	a.poll().has(`{"attempt": 1}`)
	<-abandoned
}

func TestPollJobs_AtMostOnceJobStartsOnlyWhenConfirmed(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", `, "once": true`)
	a.poll().finish(`"release": true`)
	x := a.poll()
	x.has(`{"confirm_start": true}`)
	x.advance(`"records": []`).has(`{"state": "running"}`)
	x.finish(`"release": true`)
	a.get("j").has(`{"state": "abandoned"}`)
}

// Covers G2, G14.
func TestLease_SupersededWorkerChangesNothing(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", `, "backoff": {"first_ms": 1}`)
	stale := a.poll()
	stale.heartbeat(1)
	current := a.poll()
	stale.heartbeat(600000).has(`{"state": "lost"}`)
	// Anyone can read the current fencing token, so it proves nothing without its lease token.
	a.call("HeartbeatJobs", `{%s, "leases": [{"job_id": "j", "token": %s, "fencing_token": %s}]}`, worker, stale.at("lease", "token"), current.at("lease", "fencing_token")).
		has(`{"statuses": [{"state": "lost"}]}`)
	for _, fields := range []string{
		`"records": [{"path": "a", "result": 1}]`, `"records": [{"path": "c", "spawn": {"job": {"kind": "job"}}}]`, `"records": [{"path": "", "result": 1}]`,
		`"records": [{"path": "t", "timer_ms": 60000}], "waits": [{"path": "t"}], "suspend": true`,
	} {
		stale.advance("%s", fields).has(`{"state": "lost"}`)
	}
	for _, fields := range []string{`"result": 1`, `"failure": {"final": true}`, `"release": true`} {
		stale.finish("%s", fields).has(`{"state": "lost"}`)
	}
	a.call("ReadJournal", `{"job_id": "j"}`).has(`{"journal": []}`)
	current.finish(`"result": 2`)
	a.get("j").has(`{"result": 2, "failures": 1}`)
}

func TestLease_SurvivesATokenThatIsRevokedDuringARequest(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	held := a.poll()
	lease, err := a.registry.GetProcessLease(t.Context(), "j")
	check(t, err)
	// The service is called directly, as it is for a request that has already been authenticated.
	ctx := registry.WithOptions(t.Context(), registry.CallOptions{Caller: &registry.Caller{Role: registry.RoleApp, TokenID: "revoked"}})
	response, err := jobapi.New(a.nodes.Nodes[0].Node, nil, nil, 1).FinishJobs(ctx, &pb.FinishJobsRequest{Attempts: []*pb.JobFinish{{
		Lease:   &pb.JobLease{JobId: "j", Token: lease.LeaseToken, FencingToken: lease.FencingToken},
		Outcome: &pb.JobFinish_Release{Release: true},
	}}})
	check(t, err)
	if status := response.Statuses[0]; status.GetRetry().GetCode() != pb.ErrorCode_ERROR_CODE_UNAUTHENTICATED {
		t.Errorf("the status is %v, want a retry", status)
	}
	held.finish(`"result": 2`)
	a.get("j").has(`{"result": 2, "failures": 0}`)
}

func TestFinishJobs_RetriesReleasesOrFinishes(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", `, "backoff": {"first_ms": 1}`)
	a.poll().finish(`"release": true`).has(`{"state": "ended"}`)
	a.poll().finish(`"failure": {"snooze": true}`)
	a.get("j").has(`{"attempts": 2, "failures": 0}`)
	a.poll().finish(`"failure": {"message": %q}`, strings.Repeat("long ", 10_000))
	a.get("j").has(`{"state": "running", "failures": 1, "error": {"code": "handler_failed"}}`)
	a.poll().finish(`"failure": {"code": "declined", "message": "no funds", "final": true}`)
	a.get("j").has(`{"state": "failed", "error": {"code": "declined", "message": "no funds"}}`)

	a.submit("deep", "")
	a.poll().finish(`"result": %s`, strings.Repeat("[", registry.MaxJSONDepth+1)+strings.Repeat("]", registry.MaxJSONDepth+1))
	a.get("deep").has(`{"state": "failed", "error": {"code": "output_refused"}}`)

	a.submit("renamed", "")
	a.poll().finish(`"result": 1, "unreached": ["old%%2Fname"]`)
	if warnings := a.record("renamed").Runs.Warnings; len(warnings) != 1 || !strings.Contains(warnings[0], `"old/name"`) {
		t.Errorf("the warnings are %q", warnings)
	}
}

func TestJobs_ErrorOfOneAttemptSparesTheOthers(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("bad", "")
	a.submit("good", "")
	bad, good := a.poll(), a.poll()
	tooDeep := strings.Repeat("[", 200) + strings.Repeat("]", 200)
	a.call("AdvanceJobs", `{"attempts": [{"lease": %s, "records": [{"path": "deep", "result": %s}, {"path": "paid", "result": 1}]}, {"lease": %s, "records": [{"path": "a", "result": 1}]}]}`,
		bad.at("lease"), tooDeep, good.at("lease")).has(`{"statuses": [{"state": "ended", "error": {"code": "output_refused"}}, {"state": "running"}]}`)
	a.call("ReadJournal", `{"job_id": "bad"}`).has(`{"journal": [{"path": "paid"}]}`)
}

func TestCancelJob_StopsTheJobOrLetsItCleanUp(t *testing.T) {
	a := start(t, 1, nil)
	const wait = `"records": [{"path": "never", "signal": "never"}], "waits": [{"path": "never"}]`
	a.submit("plain", "")
	x := a.poll()
	a.twice("CancelJob", `{"job_id": "plain", "reason": "why"}`).has(`{"code": null}`)
	x.heartbeat(0).has(`{"state": "running", "cancel_reason": "why"}`)
	x.advance(wait + `, "suspend": true`).has(`{"state": "running", "cancel_reason": "why"}`)
	x.advance(wait + `, "suspend": true, "cleaning_up": true`).has(`{"state": "ended"}`)
	a.get("plain").has(`{"state": "cancelled", "error": {"message": "why"}}`)

	a.submit("cleans", `, "cleanup_timeout_ms": 600000, "backoff": {"first_ms": 1}`)
	x = a.poll()
	child := x.advance(`"records": [{"path": "c", "spawn": {"job": {"kind": "other"}}}]`).at("recorded", 0, "child_id")
	a.call("CancelJob", `{"job_id": "cleans"}`)
	a.call("AwaitJob", `{"job_id": %s, "wait_ms": 30000}`, child).has(`{"state": "cancelled"}`)
	x.advance(`"waits": [{"path": "c"}]`).has(`{"cancel_reason": "", "resolved": []}`)
	x.finish(`"failure": {"code": "unaware"}`)
	x = a.poll()
	x.has(`{"cancel_reason": ""}`)
	x.suspend(wait + `, "cleaning_up": true`)
	a.call("SignalJob", `{"job_id": "cleans", "name": "never"}`)
	a.poll().finish(`"failure": {}, "cleaning_up": true`)
	a.get("cleans").has(`{"state": "cancelled"}`)

	a.submit("forced", "")
	x = a.poll()
	_, err := a.registry.AppendEvent(t.Context(), "forced", registry.ForcedCancelRequest("forced", nil), nil)
	check(t, err)
	x.heartbeat(600000).has(`{"state": "lost"}`)
	x.finish(`"release": true`)
	if lease, err := a.registry.GetProcessLease(t.Context(), "forced"); lease != nil || err != nil {
		t.Errorf("the lease is %+v, %v", lease, err)
	}
}

func TestAdvanceJobs_FullStateDelaysAStepUntilItsJobIsCanceled(t *testing.T) {
	a := start(t, 1, func(c *node.Config) { c.Limits.StateBytes = 1 << 20 })
	a.submit("j", "")
	x, large := a.poll(), strings.Repeat("x", 200_000)
	for i := 0; ; i++ {
		status := x.advance(`"records": [{"path": "%d", "result": %q}]`, i, large)
		if status.at("retry").value != nil {
			status.has(`{"retry": {"code": "Overloaded", "field": "state"}}`)
			break
		}
		status.has(`{"state": "running"}`)
	}
	a.call("SubmitJobs", `{"jobs": [{"kind": "job"}]}`).has(`{"code": "QuotaExceeded"}`)
	x.heartbeat(600000).has(`{"state": "running"}`)
	for i := range 100 { // together they exceed the room that is left
		x.advance(`"records": [{"warning": {"message": "%d %s"}}]`, i, large[:4000]).has(`{"state": "running", "retry": null}`)
	}
	a.call("CancelJob", `{"job_id": "j"}`).has(`{"code": null}`)
	x.advance(`"records": [{"path": "last", "result": %q}]`, large).has(`{"state": "ended"}`)
	a.get("j").has(`{"state": "cancelled"}`)
}

func TestSuspension_FreesASlotUnderALimit(t *testing.T) {
	a := start(t, 1, nil)
	check(t, a.registry.SetLimit(t.Context(), registry.LimitTarget{Key: "k"}, registry.Limit{Running: new(uint64(1))}))
	a.submit("first", `, "limit_keys": ["k"]`)
	a.submit("second", `, "limit_keys": ["k"]`)
	x := a.poll()
	a.call("PollJobs", `{`+worker+`, "poll_id": "full", "lease_ms": 600000, "limit": 1}`).has(`{"attempts": []}`)
	x.suspend(`"records": [{"path": "go", "signal": "go"}], "waits": [{"path": "go"}]`)
	a.poll().has(`{"lease": {"job_id": "second"}}`)
}

func TestPollJobs_RunsAPlainProcess(t *testing.T) {
	a := start(t, 1, nil)
	a.call("RegisterProcess", `{"registration": {"id": "j", "input": {"type": "external"}, "disposition": "rerunnable", "identity": {"kind": "job"}}}`)
	x := a.poll()
	x.advance(`"records": [{"progress": 1}, {"path": "a", "result": 1}]`).has(`{"state": "running"}`)
	x.finish(`"result": 1`).has(`{"state": "ended"}`)
}

func TestAdvanceJobs_ResultTooDeepForItsEntryLosesNoOtherResult(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	deep := strings.Repeat("[", registry.MaxJSONDepth) + strings.Repeat("]", registry.MaxJSONDepth)
	a.call("AdvanceJobs", `{"attempts": [{"lease": %s, "records": [{"path": "flat", "result": 1}, {"path": "deep", "result": %s}]}]}`, a.poll().at("lease"), deep)
	a.get("j").has(`{"state": "failed"}`)
	steps, err := a.registry.CountEventsThrough(t.Context(), "j", "work.step", registry.MaxEventSequence)
	if err != nil || steps != 1 {
		t.Errorf("the journal has %d steps, want 1: %v", steps, err)
	}
}
