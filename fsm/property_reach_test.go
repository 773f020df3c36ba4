package fsm_test

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// reach counts what random runs came to: how often each operation was answered
// in which way, and how often states came up that are easily got wrong. A
// generator that starves one of them shows here, not by a test that stays green.
type reach struct {
	counts map[string]int
	// checks counts the checks in which each outcome came up, and inCheck has those of the current one.
	checks  map[string]int
	inCheck map[string]bool
	// pruned are the processes of the run so far that once were.
	pruned map[string]bool
}

func newReach() *reach {
	return &reach{counts: map[string]int{}, checks: map[string]int{}, inCheck: map[string]bool{}, pruned: map[string]bool{}}
}

func (r *reach) seen(what string) {
	r.counts[what]++
	if !r.inCheck[what] {
		r.inCheck[what] = true
		r.checks[what]++
	}
}

func (r *reach) seenIf(what string, happened bool) {
	if happened {
		r.seen(what)
	}
}

// count counts an answer of the model, and what was special about it.
func (r *reach) count(before, after *model.State, op model.Op, a model.Answer) {
	if op, ok := op.(model.Stamped); ok {
		r.countStamped(before, op, a)
		return
	}
	name := model.Name(op)
	outcome := "changed"
	switch {
	case a.Code != 0:
		outcome = a.Code.String()
	case a.Busy:
		outcome = "busy"
	case before.Revision == after.Revision:
		outcome = "unchanged"
	}
	r.seen(name + " " + outcome)
	if op, ok := op.(model.Batch); ok && a.Code != 0 {
		for _, undone := range op.Ops[:*a.Fields.Operation] {
			r.seen("Undone " + model.Name(undone))
		}
	}
	if op, ok := op.(model.RegisterProcess); ok {
		r.countRegistration(before, after, op.Registration, a)
	}
	r.countLocks(before, after, op, a)
	r.countBounds(before, after, op, a)
	if op, ok := op.(model.ClaimNext); ok {
		r.countClaims(before, op, a)
	}
	if op, ok := op.(model.PruneProcesses); ok && op.Outlived {
		for _, c := range op.Chosen {
			if p := after.Processes[c.ProcessID]; p != nil && p.State != registry.StateRunning && after.Needed(p) {
				r.seen("with a process that is kept for another")
			}
		}
	}
	if outcome == "changed" {
		r.countChange(before, after, op)
	}
}

// countChange counts states that are easily got wrong.
func (r *reach) countChange(before, after *model.State, op model.Op) {
	switch op := op.(type) {
	case model.AckWake:
		if op.Sequence > uint64(len(before.Processes[op.ProcessID].Events)) {
			r.seen("with an ack before its event")
		}
	case model.AppendEvent:
		p := after.Processes[op.ProcessID]
		if e := p.Events[len(p.Events)-1]; e.Semantics.Wake != nil && p.Acked[e.Sequence] {
			r.seen("with a wake that was acked before")
		}
	case model.CompleteProcess:
		if before.Processes[op.ProcessID].Wait != nil {
			r.seen("with a wait that a terminal event ends")
		}
	case model.ClaimProcessLease:
		if l := before.Processes[op.ProcessID].Lease; l.Held && l.EndMs == before.LeaseTimeMs {
			r.seen("with a claim of a lease that ends now")
		}
	case model.ReclaimProcessLease:
		if l := before.Processes[op.ProcessID].Lease; l.Held && l.EndMs > before.LeaseTimeMs {
			r.seen("with a reclaim of a live lease")
		}
	case model.TransferHandleGrants:
		if len(before.Grants) > len(after.Grants) {
			r.seen("with a transfer onto a grant")
		}
	case model.DeleteSessionProcessState:
		r.countDeleted(before, after)
	case model.PruneTerminalProcesses, model.PruneProcesses:
		if op, ok := op.(model.PruneProcesses); ok && op.Outlived {
			r.seen("with a process that outlived its time")
		}
		for id, p := range before.Processes {
			if after.Processes[id] != nil {
				continue
			}
			r.pruned[id] = true
			if p.Lease.Held && p.Lease.EndMs > before.LeaseTimeMs {
				r.seen("with a live lease that is pruned")
			}
		}
		if len(before.Grants) > len(after.Grants) {
			r.seen("with a grant that is pruned")
		}
	case model.RegisterProcess:
		if r.pruned[op.Registration.ID] {
			r.seen("with another life of a pruned process")
		}
	}
}

func (r *reach) countDeleted(before, after *model.State) {
	for id, p := range after.Processes {
		if p.State != registry.StateRunning && p.Registration.WakeTarget == nil && before.Processes[id].Registration.WakeTarget != nil {
			r.seen("with an ended process that loses its target")
		}
	}
	processes := map[string]int{}
	for g := range before.Grants {
		if _, kept := after.Grants[g]; !kept {
			processes[g.ProcessID]++
		}
	}
	for _, scopes := range processes {
		if scopes > 1 {
			r.seen("with two frames of a deleted session")
		}
	}
}

// countStamped counts what writes of sessions came to.
func (r *reach) countStamped(before *model.State, op model.Stamped, a model.Answer) {
	session := before.Sessions[op.Session]
	switch {
	case a.Outcome != nil:
		r.seen(fmt.Sprintf("SettleWrite done=%v refused=%v", a.Outcome.Done, a.Outcome.Refusal != 0))
	case session == nil:
		r.seen("Stamped in no session")
	case session.EndMs <= before.LeaseTimeMs:
		r.seen("Stamped in a session whose time is over")
	case op.Sequence < session.Floor:
		r.seen("Stamped below the floor")
	case !before.Answered(op.Session, op.Sequence):
		r.seen("Stamped for the first time")
		if op.Floor > session.Floor {
			r.seen("Stamped with a floor that rises")
		}
	case a.Code == registry.CodeLifeEnded:
		r.seen("Stamped again after the life")
	case a.Code == registry.CodeInvalidArgument && !a.Again:
		r.seen("Stamped as another kind")
	case a.Code == registry.CodeSessionExpired:
		r.seen("Stamped after it was settled")
	case a.Code != 0:
		r.seen("Stamped again with a refusal")
	default:
		r.seen("Stamped again as " + model.Name(op.Op))
		r.seen("Stamped again")
	}
}

// countClaims counts what claim-next found.
func (r *reach) countClaims(before *model.State, op model.ClaimNext, a model.Answer) {
	if len(a.Claims) < len(before.ReadyFor(op)) {
		r.seen("with a claim-next that leaves work")
	}
	if op.Prefetch > 0 && len(a.Claims) < min(op.Limit, len(before.ReadyFor(op))) {
		r.seen("with a process that cannot be prefetched")
	}
	for _, c := range a.Claims {
		if c.Attempt > 1 {
			r.seen("with work that is handed out again")
		}
		if c.Record.Runs.Failures > 0 {
			r.seen("with a failed attempt that is followed by another")
		}
		if p := before.ReadyFor(op); p[0].Life > p[len(p)-1].Life {
			r.seen("with a priority that overtakes")
		}
	}
	for _, p := range before.Processes {
		if p.State == registry.StateRunning && !p.Lease.Held && p.NotBeforeMs > before.LeaseTimeMs {
			r.seen("with a claim-next that passes a delayed process over")
		}
		if p.State == registry.StateRunning && !p.Lease.Held && p.AbandonRequest != nil {
			r.seen("with a claim-next that passes an abandoned process over")
		}
	}
}

// mustReach is what a full run has to come to: each of these came up at least
// ten times in each of three runs of a hundred checks.
var mustReach = map[string][]string{
	"AckWake":                   {"changed", "unchanged", "NotFound"},
	"AppendEvent":               {"changed", "unchanged", "NotFound", "Fenced", "ReplayConflict", "UndeclaredEvent", "MissingReplayKey", "InvalidArgument", "PayloadRejected", "Terminal"},
	"Batch":                     {"changed", "unchanged", "BatchRefused"},
	"ClaimNext":                 {"changed", "unchanged"},
	"ClaimProcessLease":         {"changed", "busy", "NotFound", "Terminal"},
	"ClearProcessWait":          {"changed", "NotFound", "Fenced"},
	"ChangeSchedule":            {"changed", "unchanged", "outdated"},
	"CompleteProcess":           {"changed", "unchanged", "NotFound", "Fenced", "ReplayConflict", "Terminal"},
	"CompleteProcessLease":      {"changed", "unchanged"},
	"DeleteSessionProcessState": {"changed", "unchanged"},
	"GrantHandle":               {"changed", "NotFound"},
	"PruneTerminalProcesses":    {"changed", "unchanged"},
	"PruneProcesses":            {"changed", "unchanged"},
	"RecordLogs":                {"changed", "unchanged", "Unsupported"},
	"ReclaimProcessLease":       {"changed", "busy", "NotFound", "Terminal"},
	"RecordFirstStarted":        {"changed", "unchanged", "NotFound", "Fenced"},
	"RegisterProcess":           {"changed", "unchanged", "AlreadyExists"},
	"ReleaseForRetry":           {"changed", "unchanged"},
	"ContinueProcess":           {"changed", "InvalidArgument"},
	"Park":                      {"changed", "unchanged", "InvalidArgument", "NotFound"},
	"UpdateProcess":             {"changed", "unchanged", "NotFound", "Terminal", "AlreadyExists"},
	"EndExhausted":              {"changed", "unchanged"},
	"RenewProcessLease":         {"changed", "LeaseExpired"},
	"RequestProcessAbandon":     {"changed", "unchanged", "NotFound", "Fenced", "Terminal"},
	"RevokeHandle":              {"changed", "unchanged"},
	"SetExternalRef":            {"changed", "unchanged", "NotFound", "Fenced", "AlreadyExists"},
	"SetProcessWait":            {"changed", "NotFound", "Fenced", "Terminal"},
	"SettleWrite":               {"done=false refused=false", "done=true refused=false", "done=true refused=true"},
	"Stamped": {
		"for the first time", "again", "again with a refusal", "again after the life", "again as Batch", "again as ClaimNext",
		"as another kind", "after it was settled", "below the floor", "in no session", "in a session whose time is over", "with a floor that rises",
	},
	"Undone": {
		"AppendEvent", "ClaimProcessLease", "GrantHandle", "RegisterProcess", "ReleaseForRetry", "TransferHandleGrants",
	},
	"TransferHandleGrants": {"changed", "unchanged", "NotGranted"},
	"with": {
		"a claim-next that leaves work", "a process that cannot be prefetched", "work that is handed out again", "a failed attempt that is followed by another", "a priority that overtakes",
		"a claim-next that passes a delayed process over", "a claim-next that passes an abandoned process over",
		"another life than the decision's", "another life of a pruned process", "a grant that is pruned", "a live lease that is pruned",
		"a claim of a lease that ends now", "a reclaim of a live lease", "a wait that a terminal event ends", "a transfer onto a grant",
		"a process that outlived its time", "a process that is kept for another",
		"an ack before its event", "a wake that was acked before", "an ended process that loses its target", "two frames of a deleted session",
	},
}

// check runs a property, and fails if a full run misses one of the wanted outcomes. So that bad luck
// cannot fail the test, the run is first extended, to at most 1,000 checks: they miss an outcome that
// comes up in 3 of 100 checks with a probability below 1e-13. -v shows these frequencies.
func (r *reach) check(t *testing.T, wanted map[string][]string, property func(*rapid.T)) {
	t.Helper()
	checks, err := strconv.Atoi(flag.Lookup("rapid.checks").Value.String())
	if err != nil {
		t.Fatal(err)
	}
	for total := checks; ; total += checks {
		rapid.Check(t, func(t *rapid.T) {
			clear(r.inCheck)
			clear(r.pruned)
			property(t)
		})
		missed := r.missed(wanted)
		if t.Failed() || checks < 100 || len(missed) == 0 {
			break
		}
		if total >= 1000 {
			t.Errorf("%d checks never reached %q", total, missed)
			break
		}
	}
	for _, what := range slices.Sorted(maps.Keys(r.counts)) {
		t.Logf("%6d in %4d checks  %s", r.counts[what], r.checks[what], what)
	}
}

func (r *reach) missed(wanted map[string][]string) (missed []string) {
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		for _, outcome := range wanted[name] {
			if what := name + " " + outcome; r.counts[what] == 0 {
				missed = append(missed, what)
			}
		}
	}
	return missed
}
