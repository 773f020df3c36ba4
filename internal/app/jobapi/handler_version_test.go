package jobapi_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// pollAs polls for a worker that has these further fields.
func (a *api) pollAs(fields string, waitMs int) reply {
	a.t.Helper()
	return a.call("PollJobs", `{"worker": {"id": "w", "kinds": ["job"] %s}, "poll_id": "p%d", "limit": 1, "lease_ms": 600000, "wait_ms": %d}`, fields, polls.Add(1), waitMs)
}

// pollsNothing checks that a worker with these further fields gets no job.
func (a *api) pollsNothing(fields string) {
	a.t.Helper()
	if r := a.pollAs(fields, 0); strings.Contains(r.String(), "lease") {
		a.t.Fatalf("a worker with {%s} got %s", fields, r)
	}
}

func version(n int) string {
	return fmt.Sprintf(`, "handler_versions": [{"kind": "job", "version": %d}]`, n)
}

func TestHandlerVersion_MakesAJobStrictAndDerivesItsChildsKeys(t *testing.T) {
	a := start(t, 3, nil)
	a.submit("order", "")
	parent := attempt{a, a.pollAs(version(2), 30_000).at("attempts", 0)}
	parent.has(`{"traced": true, "handler_version": 2, "strict": true}`)
	parent.advance(`"records": [{"path": "pay%%2F1", "spawn": {"job": {"kind": "job"}}}, {"path": "ship", "spawn": {"job": {"kind": "job"}}}]`)
	parent.finish(`"failure": {"snooze": true}`)

	a.pollsNothing("")
	a.pollsNothing(version(1))
	child := a.pollAs(`, "derives_keys": true`, 0).at("attempts", 0)
	child.has(`{"key_id": %q}`, journal.IdempotencyKey("order", a.record("order").Life, "pay%2F1"))
	a.accept = "derived-keys"
	a.pollAs("", 0).has(`{"attempts": [{"key_id": %q}]}`, journal.IdempotencyKey("order", a.record("order").Life, "ship"))
	a.pollAs(version(3), 0).has(`{"attempts": [{"lease": {"job_id": "order"}, "handler_version": 2}]}`)
}

func TestHandlerVersion_IsNotSetByAnAbandonedPoll(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("order", "")
	const poll = `{"worker": {"id": "w", "kinds": ["job"] %s}, "poll_id": "abandoned", "lease_ms": 600000, %s}`
	a.call("PollJobs", poll, version(2), `"limit": 1, "wait_ms": 30000`).has(`{"attempts": [{"handler_version": 2}]}`)
	if r := a.call("PollJobs", poll, version(2), `"limit": 0, "repeat": true`); strings.Contains(r.String(), "lease") {
		t.Fatalf("the repeat returned %s", r)
	}
	x := attempt{a, a.pollAs(version(1), 0).at("attempts", 0)}
	x.has(`{"handler_version": 1, "attempt": 1}`)

	// This handler may have started a step of its version.
	x.finish(`"release": true`)
	a.pollsNothing("")
}

func TestHandlerVersion_IsValidated(t *testing.T) {
	a := start(t, 1, nil)
	for _, fields := range []string{
		version(0), version(rules.MaxHandlerVersion + 1),
		`, "handler_versions": [{"kind": "other", "version": 1}]`,
		`, "handler_versions": [{"kind": "job", "version": 1}, {"kind": "job", "version": 2}]`,
	} {
		if r := a.pollAs(fields, 0).String(); !strings.Contains(r, "worker.handler_versions") {
			t.Errorf("{%s}: %s", fields, r)
		}
	}
}
