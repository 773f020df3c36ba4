package jobapi_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	declaresPlain    = `"kinds": ["job"], "handler_versions": [{"kind": "job", "version": 3}]`
	declaresWorkflow = `"workflows": [{"kind": "job", "language": "python", "version": 1}]`
	declaresBoth     = declaresPlain + ", " + declaresWorkflow
)

func (a *api) pollDeclaring(handlers string) reply {
	a.t.Helper()
	return a.call("PollJobs", `{"worker": {"id": "w", %s}, "poll_id": "p%d", "limit": 1, "lease_ms": 600000, "repeat": true}`, handlers, polls.Add(1))
}

// dispatches checks the attempt that a worker with these handlers gets.
func (a *api) dispatches(handlers, want string) attempt {
	a.t.Helper()
	return attempt{a, a.pollDeclaring(handlers).has(`{"attempts": [%s]}`, want).at("attempts", 0)}
}

func (x attempt) leaseCompletion() registry.ProcessLeaseCompletion {
	return registry.ProcessLeaseCompletion{ProcessID: x.at("lease", "job_id").value.(string), LeaseToken: x.at("lease", "token").value.(string)}
}

func TestDispatch_SuspendedWorkflowCleansUpByDefault(t *testing.T) {
	a := start(t, 1, nil)
	a.pollDeclaring(declaresWorkflow).has(`{"workflows": true}`)
	a.submit("j", "")
	x := a.dispatches(declaresBoth, `{"workflow": {"continued": false}, "handler_version": 1, "cleanup_ms": 3600000}`)
	check(t, a.registry.Park(t.Context(), x.leaseCompletion(), registry.Parking{EventTypes: []string{"work.signal"}}))
	a.call("CancelJob", `{"job_id": "j", "reason": "why"}`)
	a.pollDeclaring(declaresPlain).has(`{"attempts": [], "workflows": null}`)
	a.dispatches(declaresWorkflow, `{"workflow": {}, "cancel_reason": "why"}`)
}

func TestDispatch_AtMostOnce(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("first", `, "once": true`)
	a.dispatches(declaresBoth, `{"workflow": null, "handler_version": 3}`)
	a.submit("second", `, "once": true`)
	a.dispatches(declaresWorkflow, `{"workflow": {}, "confirm_start": true}`)
}

func TestDispatch_AbandonedPollLeavesNoMark(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	const poll = `{"worker": {"id": "w", %s}, "poll_id": "lost", "limit": %d, "lease_ms": 600000, "repeat": true}`
	a.call("PollJobs", poll, declaresWorkflow, 1).has(`{"attempts": [{}]}`)
	a.call("PollJobs", poll, declaresWorkflow, 0).has(`{"attempts": []}`)
	a.dispatches(declaresPlain, `{"workflow": null}`)
}

func TestDispatch_ContinuedUntilItIsRecorded(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	dispatch := func(continued bool) {
		t.Helper()
		x := a.dispatches(declaresWorkflow, fmt.Sprintf(`{"workflow": {"continued": %t}}`, continued))
		check(t, a.registry.ReleaseForRetry(t.Context(), x.leaseCompletion(), registry.Retry{}))
	}
	reopen := func(how registry.Continuation) {
		t.Helper()
		a.dispatches(declaresWorkflow, `{}`).finish(`"failure": {"code": "bad", "message": "bad", "final": true}`)
		_, err := a.registry.ContinueProcess(t.Context(), "j", how)
		check(t, err)
	}
	dispatch(false)
	for _, turn := range []journal.Path{"/1", "/2"} {
		reopen(registry.Continuation{})
		dispatch(true)
		dispatch(true)
		entry := journal.Entry{Kind: journal.KindContinued, Path: journal.ScopeContinue + turn, Value: registry.JSON(`[]`)}
		request, err := entry.Request()
		check(t, err)
		_, err = a.registry.AppendEvent(t.Context(), "j", request, nil)
		check(t, err)
		dispatch(false)
	}
	reopen(registry.Continuation{Restart: true})
	dispatch(false)
}

func TestDispatch_InvalidDeclarations(t *testing.T) {
	a := start(t, 1, nil)
	const valid = `{"kind": "job", "language": "python", "version": 1}`
	for workflows, code := range map[string]string{
		"":                                      "InvalidArgument",
		valid + "," + valid:                     "InvalidArgument",
		strings.Replace(valid, "1", "0", 1):     "InvalidArgument",
		strings.Replace(valid, "python", "", 1): "InvalidArgument",
		strings.Replace(valid, "python", strings.Repeat("x", 33), 1): "TooLarge",
		strings.Repeat(valid+",", registry.MaxClaimKinds) + valid:    "TooLarge",
	} {
		a.pollDeclaring(`"workflows": [`+workflows+`]`).has(`{"code": %q}`, code)
	}
}
