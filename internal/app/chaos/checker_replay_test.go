//go:build slow

package chaos

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestAReplayThatLeavesItsRecordIsAFault(t *testing.T) {
	for want, spoil := range map[string]func(*job){
		"diverged in a replay: found b, not a [diverged]": func(j *job) {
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
