package mutants

import (
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// ofConversations returns the mutant of continue-as-new. The workload itself repeats signals, so it
// needs no nemesis.
func ofConversations() []Mutant {
	return []Mutant{{
		Name: "request_id_forgotten", Breaks: "a new generation forgets the request IDs of the signals that were read",
		Edits: []variant.Edit{{File: "fsm/continue_as_new.go", Old: `s.signalIDs.byID.Get(signalID(p, replayKey))`, New: `s.signalIDs.byID.Get(replayKey)`}},
		Run:   Run{"conversations", "none", 10 * time.Second, []check.Sentence{check.SignalsAreReadOnce}},
	}}
}
