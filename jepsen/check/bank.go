package check

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// audit is the state of the bank's checker.
type audit struct {
	*history.Bank
	found []Violation
}

// checkBank checks the bank's tables, which are the truth about what has committed.
func checkBank(v *view) (violations []Violation, checked, undecided string) {
	if v.SDK.Stored == nil || v.SDK.Stored.Bank == nil {
		return nil, "nothing: no bank was read", ""
	}
	a := &audit{Bank: v.SDK.Stored.Bank}
	a.checkEntries()
	rolledBack := a.checkOutcomes(v.SDK.Reports)
	a.checkMoney()
	for _, leftover := range a.Leftovers {
		a.violate(OutboxEmpties, "%s", leftover)
	}
	if len(a.Missed) > 0 {
		undecided = "the run stalled before these goals: " + strings.Join(a.Missed, "; ")
	}
	overtaken := 0
	for _, t := range a.Transfers {
		if t.Overtaken {
			overtaken++
		}
	}
	return a.found, fmt.Sprintf("%d transfers, %d of them committed out of order; %d rollbacks, %d readings of the total, %d faults of tellers, relays and PostgreSQL",
		len(a.Transfers), overtaken, rolledBack, a.Samples, a.Faults), undecided
}

func (a *audit) violate(sentence Sentence, format string, args ...any) {
	a.found = append(a.found, violated(sentence, format, args...))
}

// checkEntries matches the audit rows with the transfers.
func (a *audit) checkEntries() {
	entries := make(map[string][]history.BankEntry)
	for _, e := range a.Entries {
		entries[e.Transfer] = append(entries[e.Transfer], e)
	}
	lastCredit := make(map[string]history.BankEntry)
	for _, t := range a.Transfers {
		own := entries[t.Name]
		delete(entries, t.Name)
		if len(own) != 2 || own[0].Step != "debit" || own[1].Step != "credit" {
			a.violate(TransfersHappenOnce, "transfer %s has the entries %+v", t.Name, own)
			continue
		}
		debit, credit := own[0], own[1]
		if credit.Note != strconv.Itoa(debit.ID) {
			a.violate(StepResultsAreKept, "the debit of %s is entry %d, but its step returned %s", t.Name, debit.ID, credit.Note)
		}
		if !slices.Equal(strings.Fields(debit.Note), t.Signals) {
			a.violate(OutboxKeepsOrder, "transfer %s got the signals %q instead of %q", t.Name, debit.Note, t.Signals)
		}
		if previous := lastCredit[t.Serial]; t.Serial != "" && previous.ID > debit.ID {
			a.violate(OutboxKeepsOrder, "transfer %s of %s began before %s had finished", t.Name, t.Serial, previous.Transfer)
		}
		lastCredit[t.Serial] = credit
	}
	for _, e := range a.Entries {
		if entries[e.Transfer] != nil {
			a.violate(RollbacksDoNothing, "transfer %s is not committed, but has a %s", e.Transfer, e.Step)
		}
	}
}

// checkOutcomes compares the tables with what the tellers have reported.
func (a *audit) checkOutcomes(reports []history.Report) (rolledBack int) {
	stored := make(map[string]bool)
	for _, t := range a.Transfers {
		stored[t.Transaction] = true
	}
	for _, r := range reports {
		switch {
		case r.Type == history.ReportCommitted && !stored[r.Name]:
			a.violate(TransfersHappenOnce, "%s has committed transaction %s, which the database lacks", r.Process, r.Name)
		case r.Type == history.ReportAborted && r.Error == "":
			rolledBack++
			if stored[r.Name] {
				a.violate(RollbacksDoNothing, "%s has rolled back transaction %s, which the database has", r.Process, r.Name)
			}
		}
	}
	return rolledBack
}

func (a *audit) checkMoney() {
	if a.Drift != 0 {
		a.violate(MoneyIsConserved, "during the run, the total was off by %d", a.Drift)
	}
	want := make([]int, len(a.Balances))
	for _, t := range a.Transfers {
		want[t.Source] -= t.Amount
		want[t.Target] += t.Amount
	}
	for account, balance := range a.Balances {
		if balance != want[account] {
			a.violate(MoneyIsConserved, "account %d has %d instead of %d", account, balance, want[account])
		}
	}
}
