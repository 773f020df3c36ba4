package deploycheck

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rehearsal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestJudge_DeprecatedWaits(t *testing.T) {
	const ask = rules.QuestionStep + "a/b"
	for name, c := range map[string]struct {
		recorded, pending string
		inStep            bool
		want              Verdict
	}{
		"Sleep to Timer":       {journal.SleepStep, "nap", false, Repeats},
		"Ask to Question":      {ask, "q", false, Repeats},
		"a renamed Ask":        {ask, rules.QuestionStep + "c", false, Repeats},
		"a Sleep inside Step":  {journal.SleepStep, "outer", true, Partial},
		"a Step after another": {"charge", "bill", true, Repeats},
	} {
		t.Run(name, func(t *testing.T) {
			event := registry.ProcessEvent{Sequence: 1, EventType: rules.EventStep, ReplayKey: journal.CountedKey(c.recorded, 1), Payload: registry.JSON(`{"value":1}`)}
			seen := rehearsal.Observation{
				Stopped: true, InCountedStep: c.inStep,
				Unreached: []journal.Path{journal.Path("").Child(c.recorded)}, Pending: []journal.Path{journal.Path("").Child(c.pending)},
			}
			if got, reason := newRecording(&journal.History{Events: []registry.ProcessEvent{event}}).judge(&seen); got != c.want {
				t.Errorf("got %s (%s), want %s", got, reason, c.want)
			}
		})
	}
}
