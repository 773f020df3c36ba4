package jobapi_test

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

const spawnRefund = `"records": [{"path": "refund", "spawn": {"job": {"kind": "job"}, "compensating": true}}]`

func TestCompensatingChild_SurvivesAnEarlierCancelAPruneAndARestart(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("older", "")
	a.poll().finish(`"result": 1`)
	a.submit("j", `, "cleanup_timeout_ms": 600000`)
	parent := a.poll()
	a.call("CancelJob", `{"job_id": "j"}`)
	parent.advance(spawnRefund)
	parent.finish(`"failure": {}, "cleaning_up": true`)
	a.submit("newer", "")
	a.call("CancelJob", `{"job_id": "newer"}`)

	report, err := a.registry.PruneTerminalProcesses(t.Context(), 1<<63)
	check(t, err)
	if report.PrunedProcesses != 2 {
		t.Errorf("pruned %d jobs, want the older and the newer one", report.PrunedProcesses)
	}
	_, err = a.registry.ContinueProcess(t.Context(), "j", registry.Continuation{Restart: true})
	if err == nil || !strings.Contains(err.Error(), "would be spawned a second time") {
		t.Errorf("the restart returned %v", err)
	}
	a.poll().finish(`"result": 1`)
	if counts := *a.record("j").Descendants; counts != (registry.TreeCounts{Completed: 1}) {
		t.Errorf("the descendants are %+v", counts)
	}
}
