package jobapi_test

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func (a *api) submitIndependently(specs ...string) reply {
	a.t.Helper()
	return a.call("SubmitJobs", `{"jobs": [%s], "independent": true}`, strings.Join(specs, ",")).at("outcomes")
}

// awaitInBackground starts the longest possible AwaitJobs, and returns a channel for its response.
func (a *api) awaitInBackground(ids string) <-chan string {
	response := make(chan string, 1)
	go func() {
		text, _ := a.post(a.t.Context(), "AwaitJobs", fmt.Sprintf(`{"job_ids": %s, "wait_ms": 60000}`, ids))
		response <- string(text)
	}()
	return response
}

func TestSubmitJobs_IndependentJobsAreTreatedAsIfAlone(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("done", "")
	a.poll().finish(`"result": 7`)
	const invalid, conflicting = `{"kind": "job", "id": "bad", "priority": 10}`, `{"kind": "job", "id": "done", "input": 2}`
	alone := func(spec string) reply { return a.call("SubmitJobs", `{"jobs": [%s]}`, spec).has(`{"definite": true}`) }
	for range 2 { // as if the first response had been lost
		a.submitIndependently(
			invalid, conflicting, `{"kind": "job", "id": "new"}`, invalid, `{"kind": "job", "id": "done"}`,
			`{"kind": "job", "id": "u1", "unique": {"key": "u"}}`, `{"kind": "job", "id": "u2", "unique": {"key": "u"}}`,
		).has(`[
			{"index": 0, "job": null, "error": %[1]s},
			{"index": 1, "job": null, "error": %[2]s},
			{"index": 2, "job": {"id": "new", "state": "running"}, "error": null},
			{"index": 3, "job": null, "error": %[1]s},
			{"index": 4, "job": {"state": "completed", "result": 7}, "result_omitted": false},
			{"index": 5, "job": {"id": "u1", "duplicate": false}},
			{"index": 6, "job": {"id": "u1", "duplicate": true}}
		]`, alone(invalid), alone(conflicting))
	}
	a.get("new").has(`{"state": "running"}`)
	a.submitIndependently(invalid).has(`[{"error": {"code": "InvalidArgument"}}]`)
	a.call("SubmitJobs", `{"jobs": [{"kind": "job"}], "independent": true, "wait_ms": 1}`).has(`{"field": "wait_ms"}`)

	unnamed := a.submitIndependently(`{"kind": "job"}`, `{"kind": "job"}`)
	if unnamed.at(0, "job", "id").value == unnamed.at(1, "job", "id").value {
		t.Errorf("jobs without IDs got %s", unnamed)
	}
}

func TestAwaitJobs_ReturnsFinishedJobsAndErrors(t *testing.T) {
	a := start(t, 1, nil)
	a.submitIndependently(`{"kind": "job", "id": "j"}`, `{"kind": "idle", "id": "idle", "unique": {"key": "u"}}`, `{"kind": "idle", "id": "merged", "unique": {"key": "u"}}`)
	response := a.awaitInBackground(`["idle", "j"]`)
	for waitMs := range 2 {
		a.call("AwaitJobs", `{"job_ids": ["idle", "j"], "wait_ms": %d}`, waitMs).has(`{"outcomes": [], "code": null}`)
	}
	a.poll().finish(`"result": 7`)
	reply{t, decode(t, <-response)}.has(`{"outcomes": [{"index": 1, "job": {"id": "j", "result": 7}}]}`)

	alone := func(id string) reply { return a.call("AwaitJob", `{"job_id": %q}`, id) }
	long := strings.Repeat("x", 5000)
	a.call("AwaitJobs", `{"job_ids": ["j", "idle", "merged", %q, "", "j"], "wait_ms": 60000}`, long).has(`{"outcomes": [
		{"index": 0, "job": %[1]s},
		{"index": 2, "error": %[2]s},
		{"index": 3, "error": %[3]s},
		{"index": 4, "error": {"code": "InvalidArgument", "field": "job_id"}},
		{"index": 5, "job": %[1]s}
	]}`, alone("j"), alone("merged").has(`{"merged_into": "idle"}`), alone(long))

	a.call("AwaitJobs", `{"job_ids": []}`).has(`{"field": "job_ids"}`)
	a.call("AwaitJobs", `{"job_ids": [%s "j"]}`, strings.Repeat(`"j",`, 64)).has(`{"code": "TooLarge", "limit": 64}`)
	a.call("AwaitJobs", `{"job_ids": ["j"], "wait_ms": 60001}`).has(`{"field": "wait_ms"}`)
}

func TestAwaitJobs_EndsWhenTheLeaderChanges(t *testing.T) {
	slowtest.Mark(t)
	a := startWith(t, nodetest.Start, 3, nil)
	a.submit("j", "")
	response := a.awaitInBackground(`["j"]`)
	nodetest.Eventually(t, "a wait ends without outcomes", func() error {
		a.call("TransferLeadership", `{}`)
		select {
		case text := <-response:
			if strings.TrimSpace(text) == `{"outcomes":[]}` {
				return nil
			}
			response = a.awaitInBackground(`["j"]`) // the call arrived during the election
			return errors.New(text)
		default:
			return errors.New("the call is still waiting")
		}
	})
}

func TestAwaitJobs_UnsupportedWithTimeSkipping(t *testing.T) {
	a := start(t, 1, func(c *node.Config) { c.TimeSkipping = true })
	a.call("AwaitJobs", `{"job_ids": ["j"]}`).has(`{"code": "Unsupported"}`)
}

func TestOutcomes_ResponseSizeIsLimited(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	result := strings.Repeat("x", 800_000)
	a.poll().finish(`"result": %q`, result)
	a.call("AwaitJobs", `{"job_ids": ["j", "j", "j"]}`).has(`{"outcomes": [{"index": 0}, {"job": {"result": %q}}]}`, result)
	const repeat = `{"kind": "job", "id": "j"}`
	a.submitIndependently(repeat, repeat, repeat, `{"kind": "job"}`).has(`[
		{"result_omitted": false},
		{"result_omitted": false, "job": {"result": %q}},
		{"result_omitted": true, "job": {"state": "completed", "result": null}},
		{"result_omitted": false, "job": {"state": "running"}}
	]`, result)
}

func TestOutcomes_DenialAffectsOneJobAndIsAudited(t *testing.T) {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	check(t, err)
	t.Cleanup(func() { _ = log.Close() })
	a, operator, _ := startWithTLS(t, func(c *node.Config) { c.Logger = slog.New(slog.NewTextHandler(log, nil)) })
	a.token, _, err = operator.CreateToken(t.Context(), registry.TokenRequest{Name: "jobs", Role: registry.RoleApp, Kinds: []string{"job"}, TTLMs: 3_600_000})
	check(t, err)
	_, err = work.Submit(t.Context(), operator, "secret", 1, work.ID("secret"))
	check(t, err)

	const denied = `{"job": null, "error": {"code": "PermissionDenied", "definite": true}}`
	a.submitIndependently(`{"kind": "secret"}`, `{"kind": "job", "id": "j"}`).has(`[%s, {"job": {"id": "j"}}]`, denied)
	a.poll().finish(`"result": 7`)
	a.call("AwaitJobs", `{"job_ids": ["secret", "j"]}`).has(`{"outcomes": [%s, {"job": {"result": 7}}]}`, denied)
	lines, err := os.ReadFile(log.Name())
	check(t, err)
	if count := strings.Count(string(lines), `method=SubmitJobs kind=secret process="" refused=PermissionDenied`); count != 1 {
		t.Errorf("the audit log has %d denials, want 1", count)
	}
}
