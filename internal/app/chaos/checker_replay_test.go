//go:build slow

package chaos

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestAReplayThatLeavesItsRecordIsAFault(t *testing.T) {
	for want, spoil := range map[string]func(*job){
		"was rejected with replay_diverged: found b, not a [diverged]": func(j *job) {
			j.Runs.PastLeases = []registry.PastLease{{Code: "replay_diverged", Message: "found b, not a"}, {}}
		},
		"may have taken another path in a replay: a is missing [replay-timeout]": func(j *job) {
			j.replayTimeout = &journal.Error{Message: "a is missing"}
		},
	} {
		round := plain(1)
		spoil(&round.jobs[0])
		verdict := verdictOf(Options{}, plain(0), round)
		if line := verdict.Lines()[0]; line != (Line{"FAULT", "j", want}) {
			t.Errorf("the first line is %q, want %q", line, want)
		}
	}
}

func TestARejectedWorkflowIsAFaultInTheBaselineToo(t *testing.T) {
	for name, reject := range map[string]func(*job){
		"retried": func(j *job) {
			j.Status, j.ends = registry.ProcessStatus{State: registry.StateRunning}, 0
			j.Runs.LastFailure = &registry.RunFailure{Code: "not_deterministic", Message: "cannot use fetch"}
		},
		"at most once": func(j *job) {
			j.Status.State = registry.StateFailed
			j.Status.AwaitOutput = &registry.ProcessAwaitOutput{Code: "not_deterministic", Message: "cannot use fetch"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			baseline, round := plain(0), plain(1)
			reject(&baseline.jobs[0])
			reject(&round.jobs[0])
			wantLine(t, verdictOf(Options{}, baseline, round), "FAULT j was rejected with not_deterministic: cannot use fetch")
		})
	}
}
