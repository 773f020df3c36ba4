package jobapi_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

var document = fmt.Sprintf("%q", strings.Repeat("d", registry.MaxJSONBytes))

// upload returns the document with a receipt.
func (a *api) upload() string {
	large, err := a.registry.StoreValue(a.t.Context(), registry.JSON(document))
	check(a.t, err)
	return fmt.Sprintf(`{"size": %d, "sha256": %q, "receipt": %q}`, large.Size, large.SHA256, large.Receipt)
}

// holds checks that a stored value is at an entry of a job, and can be read there.
func (a *api) holds(stored reply, id, entry, value string) {
	a.t.Helper()
	stored.has(`{"size": %d, "location": {"job_id": %q, "entry": %q}}`, len(value), id, entry)
	got, err := a.registry.ReadValue(a.t.Context(), registry.ValueLocation{ProcessID: id, Entry: entry})
	check(a.t, err)
	if string(got) != value {
		a.t.Errorf("entry %s of job %s has %.40s", entry, id, got)
	}
}

func TestLargeValues_OfInputStepAndResult(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("format", "")
	a.poll().finish(`"result": 1`)
	input := a.upload()
	a.call("SubmitJobs", `{"jobs": [{"kind": "job", "input": 1, "large_input": %s}]}`, input).has(`{"field": "jobs[0].large_input"}`)
	a.twice("SubmitJobs", `{"jobs": [{"kind": "job", "id": "j", "large_input": %s}]}`, input).has(`{"jobs": [{"id": "j"}]}`)
	x := a.poll()
	a.holds(x.at("large_input"), "j", "input", document)

	// The receipt of the input is used up. A result that fits only without its entry is uploaded by the node.
	x.advance(`"records": [{"path": "a", "large_result": %s}]`, input).has(`{"state": "running", "upload_expired": true}`)
	marginal := document[:registry.MaxJSONBytes-1] + `"`
	x.advance(`"records": [{"path": "a", "large_result": %s}, {"path": "b", "result": %s}]`, a.upload(), marginal).
		has(`{"upload_expired": false, "recorded": [{"done": true, "value": null, "large_value": null}, {"done": true, "value": null, "large_value": null}]}`)
	x.finish(`"failure": {"retry_after_ms": 1}`)
	x = a.poll()
	a.holds(x.at("journal", 0, "large_value"), "j", "1", document)
	a.holds(x.at("journal", 1, "large_value"), "j", "2", marginal)

	x.finish(`"large_result": %s`, input).has(`{"state": "running", "upload_expired": true}`)
	x.finish(`"result": %s`, marginal)
	a.holds(a.get("j").has(`{"state": "completed", "result": null, "input": null}`).at("large_result"), "j", "result", marginal)
}

func TestLargeValues_ParentCopiesOnlyADetachedChildsResult(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("parent", "")
	parent := a.poll()
	for _, detached := range []bool{false, true} {
		parent.advance(`"records": [{"path": "%t", "spawn": {"job": {"kind": "job", "large_input": %s}, "detached": %[1]t}}]`, detached, a.upload())
		child := a.poll()
		child.has(`{"large_input": {"size": %d}}`, len(document))
		child.finish(`"large_result": %s`, a.upload())
		result := parent.advance(`"waits": [{"path": "%t"}]`, detached).at("resolved", 0, "large_value")
		if detached {
			a.holds(result, "parent", "4", document)
		} else {
			a.holds(result, child.at("lease", "job_id").value.(string), "result", document)
		}
	}
}
