package simulate

import "github.com/holdfast-registry/holdfast/jepsen/variant"

// lockMutants need no fault, but only consensus runs have locks.
var lockMutants = []mutant{
	{
		name: "bounds-ignored", symptom: "more holders than one of them allowed",
		edits: []variant.Edit{{
			File: "fsm/lock_bound.go",
			Old:  "h.bound = smallerBound(h.bound, bound)",
			New:  `h.bound = smallerBound(h.bound, bound); if removed("bounds-ignored") { h.bound = bound }`,
		}},
	},
	{
		name: "blocked-overtaken", symptom: "slots starve",
		edits: []variant.Edit{{
			File: "internal/lockqueue/turns.go",
			Old:  "if w.turn != nil && w.turn.takes {",
			New:  `if w.turn != nil && w.turn.takes || removed("blocked-overtaken") && locks.freeFor(w.id.slots) == "" {`,
		}},
	},
}
