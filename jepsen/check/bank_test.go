//go:build slow

package check

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// bankStory has two transfers of one serial key, and a transaction that was rolled back.
func bankStory() history.SDK {
	return history.SDK{
		Reports: []history.Report{
			{Type: history.ReportCommitted, Name: "t1"},
			{Type: history.ReportAborted, Name: "t2", Error: "connection reset"},
			{Type: history.ReportAborted, Name: "t3"},
		},
		Stored: &history.Stored{Bank: &history.Bank{
			Transfers: []history.StoredTransfer{
				{Transfer: history.Transfer{Name: "a", Transaction: "t1", Target: 1, Amount: 5, Serial: "k", Signals: []string{"x", "y"}}},
				{Transfer: history.Transfer{Name: "b", Transaction: "t2", Source: 1, Amount: 2, Serial: "k"}},
			},
			Entries: []history.BankEntry{
				{ID: 1, Transfer: "a", Step: "debit", Note: "x y"},
				{ID: 2, Transfer: "a", Step: "credit", Note: "1"},
				{ID: 3, Transfer: "b", Step: "debit"},
				{ID: 4, Transfer: "b", Step: "credit", Note: "3"},
			},
			Balances: []int{-3, 3},
		}},
	}
}

func TestCheckBank(t *testing.T) {
	for _, c := range []struct {
		name  string
		want  Sentence
		spoil func(*history.Bank)
	}{
		{"correct", "", func(*history.Bank) {}},
		{"delivered twice", TransfersHappenOnce, func(b *history.Bank) { b.Entries = append(b.Entries, b.Entries[:2]...) }},
		{"debited twice", TransfersHappenOnce, func(b *history.Bank) { b.Entries[1].Step = "debit" }},
		{"never delivered", TransfersHappenOnce, func(b *history.Bank) { b.Entries = b.Entries[:2] }},
		{"commit lost", TransfersHappenOnce, func(b *history.Bank) { b.Transfers[0].Transaction = "t2" }},
		{"rollback committed", RollbacksDoNothing, func(b *history.Bank) { b.Transfers[1].Transaction = "t3" }},
		{"rollback delivered", RollbacksDoNothing, func(b *history.Bank) { b.Entries = append(b.Entries, history.BankEntry{Transfer: "c"}) }},
		{"wrong result", StepResultsAreKept, func(b *history.Bank) { b.Entries[1].Note = "7" }},
		{"signals swapped", OutboxKeepsOrder, func(b *history.Bank) { b.Entries[0].Note = "y x" }},
		{"transfers swapped", OutboxKeepsOrder, func(b *history.Bank) { slices.Reverse(b.Transfers) }},
		{"total drifted", MoneyIsConserved, func(b *history.Bank) { b.Drift = 5 }},
		{"wrong balance", MoneyIsConserved, func(b *history.Bank) { slices.Reverse(b.Balances) }},
		{"row left", OutboxEmpties, func(b *history.Bank) { b.Leftovers = []string{"row 7"} }},
	} {
		t.Run(c.name, func(t *testing.T) {
			story := bankStory()
			c.spoil(story.Stored.Bank)
			found := Judge(&history.History{SDK: story}, Options{}).Violations()
			if c.want != "" && len(found) == 0 || slices.ContainsFunc(found, func(v Violation) bool { return v.Sentence != c.want }) {
				t.Errorf("found %v, want %q", found, c.want)
			}
		})
	}
}
