package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestQueue(t *testing.T) {
	d := newDesk(t)
	if text := d.must("queue"); text != "the queue is empty\n" {
		t.Errorf("no work reads %q", text)
	}
	if text := d.must("queue", "--output", "json"); text != "[]\n" {
		t.Errorf("no work is %q", text)
	}
	d.work("a", "email")
	d.work("b", "email")
	d.work("c", "fax")
	d.next("--kind", "email")
	d.must("process", "update", "c", "--after", "1h")
	d.nowMs += 90_000
	if text := d.must("queue"); !strings.Contains(text, "email  1       1        0        0        1m30s          0\n") || !strings.Contains(text, "fax    0       0        1        0        -              0\n") {
		t.Errorf("text:\n%s", text)
	}
	if text := d.must("process", "list", "--kind", "fax"); !strings.Contains(text, "c ") || strings.Contains(text, "email") {
		t.Errorf("the list of a kind:\n%s", text)
	}
}

// TestProcessGet_ShowsAttemptsAndFailures walks a job through a delay, a failure, a wait and
// another priority.
func TestProcessGet_ShowsAttemptsAndFailures(t *testing.T) {
	d := newDesk(t)
	d.must("process", "register", "--id", "p", "--disposition", "rerunnable", "--input", `{"type":"external"}`, "--event-type", "go", "--after", "1s",
		"--policy", `{"max_failures":2,"backoff":{"first_ms":60000},"labels":{"team":"mail"}}`)
	if got := d.next(); len(got) != 0 {
		t.Errorf("handed out before its time: %+v", got)
	}
	d.must("process", "update", "p", "--after", "0s")
	first := d.next()[0].Lease
	d.must("lease", "release", "p", "--lease-token", first.LeaseToken, "--failure", "no route")
	text := d.must("process", "get", "p")
	for _, want := range []string{`{"max_failures":2`, "attempts", "failed: no route", "not before"} {
		if !strings.Contains(text, want) {
			t.Errorf("there is no %q in\n%s", want, text)
		}
	}
	if got := d.next(); len(got) != 0 {
		t.Errorf("handed out before its backoff was over: %+v", got)
	}
	if listed := d.must("process", "list", "--code", "failed") + d.must("process", "list", "--code", "other"); !strings.HasPrefix(listed, "ID") || !strings.HasSuffix(listed, "no processes match\n") {
		t.Errorf("listed by code:\n%s", listed)
	}
	d.must("process", "update", "p", "--after", "0s")
	second := d.next()[0].Lease
	d.must("lease", "park", "p", "--lease-token", second.LeaseToken, "--event", "go", "--after", "1h")
	if text := d.must("process", "get", "p"); !strings.Contains(text, "event go") {
		t.Errorf("what it waits for is not in\n%s", text)
	}
	d.must("event", "append", "p", "--type", "go", "--payload", "1")
	if got := d.next(); len(got) != 1 || got[0].Attempt != 3 {
		t.Fatalf("after the event: %+v", got)
	}
	if listed := decode[[]registry.ProcessRecord](t, d.must("process", "list", "--label", "team=mail", "--output", "json")); len(listed) != 1 {
		t.Errorf("%d processes have the label", len(listed))
	}
	if listed := decode[[]registry.ProcessRecord](t, d.must("process", "list", "--label", "team=fax", "--output", "json")); len(listed) != 0 {
		t.Errorf("%d processes have a label that none has", len(listed))
	}
	if got := d.run("process", "update", "p"); got.code != 2 {
		t.Errorf("a change of nothing ends with %d", got.code)
	}
}
