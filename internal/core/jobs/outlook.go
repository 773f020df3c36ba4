package jobs

import "github.com/holdfast-registry/holdfast/internal/core/journal"

// Outlook says how long a worker may omit a single wait or a group. Readiness and Missing stay valid as
// lower bounds, because whatever else happens to a wait can only delay it. Spec 17.4.
type Outlook struct {
	// Missing is how many signals, answers or children it needs. A failure may end a group sooner.
	Missing int
	// Readiness is when it was or will be ready, if nothing is missing.
	journal.Readiness
	Ready bool
	// Divisible means that it is a group which is being taken, and whose members are offered in their order.
	// Its next members can then stand for all of them.
	Divisible bool
}

// OutlookOf takes a single wait or the members of a group, after [ReadyFirst] has returned the offers.
func OutlookOf(members, offers []*WorkflowWait) Outlook {
	group, ready := checkGroup(members)
	outlook, first := Outlook{Readiness: group.Readiness, Ready: ready}, members[0]
	outlook.Divisible = first.Group > 0 && len(offers) > 0 && offers[0] == first
	for _, w := range members {
		if w.Outcome == nil || w.Outcome.Failure() && !w.Settle || w.takesSignal() != first.takesSignal() {
			outlook.Divisible = false
		}
		switch deadline := (journal.Readiness{ReadyMs: w.UntilMs}); {
		case ready || w.Outcome != nil:
		case w.Listens() || len(w.Children) > 0:
			outlook.Missing++
		case outlook.Before(deadline):
			outlook.Readiness = deadline
		}
	}
	return outlook
}
