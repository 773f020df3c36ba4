package deploycheck

import (
	"os"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rehearsal"
	"github.com/holdfast-registry/holdfast/registry"
)

// sdk/scenarios has the verdicts that a real worker can easily be brought to.
func TestJudge(t *testing.T) {
	failing := func(code string, unreached ...journal.Path) rehearsal.Observation {
		return rehearsal.Observation{Failure: &rehearsal.Failure{Code: code}, Unreached: unreached}
	}
	for name, c := range map[string]struct {
		lastFailure string
		seen        rehearsal.Observation
		want        Verdict
	}{
		"a replay that was cut short":            {"", rehearsal.Observation{}, Unchecked},
		"the job's last error":                   {"bug", failing("bug"), OK},
		"that error before a recorded call":      {"bug", failing("bug", "shipped"), Fails},
		"another error":                          {"bug", failing("other"), Fails},
		"a job that already fails for its types": {"step_changed", failing("step_changed"), Fails},
		"a value that cannot be read":            {"", failing("value_lost"), Unchecked},
		"an open wait before the last call":      {"", rehearsal.Observation{Stopped: true, Pending: []journal.Path{"work.select 1"}, Unreached: []journal.Path{"shipped"}}, Partial},
		"an open wait before an earlier call":    {"", rehearsal.Observation{Stopped: true, Pending: []journal.Path{"shipped"}, Unreached: []journal.Path{"charge"}}, Partial},
		"a return without a call":                {"", rehearsal.Observation{Returned: true, Unreached: []journal.Path{"charge"}}, Unused},
	} {
		t.Run(name, func(t *testing.T) {
			history := readOrder(t)
			if c.lastFailure != "" {
				history.Record.Status = registry.ProcessStatus{State: registry.StateFailed, AwaitOutput: new(journal.Failed(c.lastFailure, ""))}
			}
			if got, reason := newRecording(history).judge(&c.seen); got != c.want {
				t.Errorf("got %s (%s), want %s", got, reason, c.want)
			}
		})
	}
}

// A canceled handler may go straight to its cleanup, past the cleanup blocks of its successful path.
func TestJudge_CanceledJobNeedsOnlyTheCleanupSinceItsCancellation(t *testing.T) {
	for name, c := range map[string]struct {
		canceledAfterMs int64
		failure         *rehearsal.Failure
		want            Verdict
	}{
		"an earlier block":             {1, nil, OK},
		"an earlier block and failure": {1, &rehearsal.Failure{Code: "handler_error"}, OK},
		"its cleanup":                  {-1, nil, Repeats},
		"its cleanup and a failure":    {-1, &rehearsal.Failure{Code: "handler_error"}, Fails},
	} {
		t.Run(name, func(t *testing.T) {
			history := readOrder(t)
			charge := &history.Events[0]
			charge.Payload = registry.JSON(`{"name": "charge", "kind": "result", "value": 1, "cleanup": true}`)
			history.Events = history.Events[:1]
			history.Record.Runs.HandlerVersion = 0
			history.Record.Policy.CleanupMs = 1000
			history.Record.Runs.Cancellation = &registry.Cancellation{AtMs: uint64(int64(charge.OccurredAtMs) + c.canceledAfterMs)}
			seen := rehearsal.Observation{Stopped: true, Failure: c.failure, Unreached: []journal.Path{"charge"}, Pending: []journal.Path{"refund"}}
			if got, reason := newRecording(history).judge(&seen); got != c.want {
				t.Errorf("got %s (%s), want %s", got, reason, c.want)
			}
		})
	}
}

// readOrder returns a job of 0.7.0 with the step "charge", and the open wait "shipped".
func readOrder(t *testing.T) *journal.History {
	text, err := os.ReadFile("testdata/order.json")
	if err != nil {
		t.Fatal(err)
	}
	history, err := rehearsal.ParseExport(text)
	if err != nil {
		t.Fatal(err)
	}
	return history
}
