package jobapi_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestHints_AreReplayedWithTheirResult(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.poll()
	x.advance(`"records": [{"path": "a", "result": 1, "hints": {"type": "A"}}, {"path": "plain", "result": 2}]`).
		has(`{"recorded": [{"done": true, "hints": null}, {"done": true, "hints": null}]}`)
	// The same JSON with other hints is another value, so the worker has to learn of the stored one.
	x.advance(`"records": [{"path": "a", "result": 1, "hints": {"type": "B"}}]`).
		has(`{"recorded": [{"value": 1, "hints": {"type": "A"}}]}`)

	// This result fits into an event only without its hints.
	text := document[:registry.MaxJSONBytes-100_000] + `"`
	padding := strings.Repeat("h", 200_000)
	x.advance(`"records": [{"path": "marginal", "result": %s, "hints": {"padding": %q}}]`, text, padding)
	x.advance(`"records": [{"path": "large", "large_result": %s, "hints": {"type": "L"}}]`, a.upload())
	x.finish(`"failure": {"retry_after_ms": 1}`)

	x = a.poll()
	x.has(`{"journal": [{"value": 1, "hints": {"type": "A"}}, {"hints": null}, {"hints": {"padding": %q}}, {"hints": {"type": "L"}}]}`, padding)
	a.holds(x.at("journal", 2, "large_value"), "j", "3", text)
}

func TestHints_InvalidOnesFailTheJob(t *testing.T) {
	a := start(t, 1, nil)
	for id, hints := range map[string]string{
		"array":     `[1]`,
		"oversized": `{"padding": "` + strings.Repeat("h", 256<<10) + `"}`,
	} {
		a.submit(id, "")
		a.poll().advance(`"records": [{"path": "a", "result": 1, "hints": %s}]`, hints)
		a.get(id).has(`{"state": "failed", "error": {"code": "output_refused"}}`)
	}
}

func TestHints_RequiredOnesKeepAJobFromWorkersWithoutDerivedKeys(t *testing.T) {
	a := start(t, 1, nil)
	for _, required := range []bool{true, false} {
		a.submit(fmt.Sprint(required), "")
		x := a.poll()
		x.advance(`"records": [{"path": "a", "result": 1, "hints": {"required": %t}}]`, required)
		x.finish(`"release": true`)
	}
	a.poll().has(`{"lease": {"job_id": "false"}}`)
	a.pollAs(`, "derives_keys": true`, 0).has(`{"attempts": [{"lease": {"job_id": "true"}}]}`)
}
