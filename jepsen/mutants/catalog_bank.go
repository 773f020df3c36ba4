package mutants

import (
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// ofBank returns the mutants of the outbox and SQL steps. The workload itself kills and pauses the
// relays and the workers, so they need no nemesis.
func ofBank() []Mutant {
	mutant := func(name, breaks, file, old, new string) Mutant {
		run := Run{"bank", "none", 15 * time.Second, []check.Sentence{check.TransfersHappenOnce}}
		return Mutant{Name: name, Breaks: breaks, Edits: []variant.Edit{{File: file, Old: old, New: new}}, Run: run}
	}
	return []Mutant{
		mutant("receipts_ignored", "a relay ignores the receipts of its predecessor",
			"internal/core/outbox/relay.go", `range lease.Receipts {`, `range lease.Receipts[:0] {`),
		mutant("sql_result_unread", "a SQL step does not find the result of an earlier commit",
			"work/worksql/step_transaction.go", `stored, own, err := lockRow(ctx, tx, run.Row)`, `run.Row.Key += fmt.Sprint(rand.Int()); stored, own, err := lockRow(ctx, tx, run.Row)`),
	}
}
