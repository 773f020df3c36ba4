package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) showRecord(r registry.ProcessRecord, err error) error {
	if err != nil {
		return err
	}
	return a.showRecordWith(r, func(t *table) { t.row("status", recordStatus(&r)) })
}

// showRecordWith prints a record. status writes the rows that follow the ID.
func (a *app) showRecordWith(r registry.ProcessRecord, status func(*table)) error {
	return a.emit(r, func(t *table) {
		t.row("id", r.ID)
		status(t)
		t.row("kind", r.Identity.Kind)
		if r.Identity.Label != nil {
			t.row("label", *r.Identity.Label)
		}
		parentRow(t, &r)
		t.fact("descendants", countsOf(r.Descendants).String())
		t.row("disposition", r.Disposition.String())
		if r.Fencing == registry.FencingRequired {
			t.row("fencing", r.Fencing.String())
		}
		if r.LargeInput != nil {
			t.row("input", a.referenceText(r.LargeInput, r.ID, registry.EntryInput))
		} else {
			t.row("input", jsonText(r.Input))
		}
		t.fact("event types", declaredTypes(r.EventTypes))
		if r.EnvRef != nil {
			t.row("env ref", *r.EnvRef)
		}
		if r.WakeTarget != nil {
			t.row("wake target", r.WakeTarget.ScopeID())
		}
		t.fact("created", atTime(r.CreatedAtMs))
		t.fact("updated", atTime(r.UpdatedAtMs))
		if r.EndedAtMs > 0 {
			t.row("finished", atTime(r.EndedAtMs))
		}
		if r.FirstStarted != nil {
			t.row("started", atTime(r.FirstStarted.StartedAtMs)+" by "+ownerText(r.FirstStarted.Owner))
		}
		if r.Wait != nil {
			t.row("waiting for", r.Wait.Kind.String()+" "+r.Wait.Name)
		}
		handlerVersionRow(t, &r)
		runsRows(t, &r)
		t.fact("what to do", a.replayAdvice(&r))
		for _, life := range r.PastLives {
			t.row("past generation", pastLifeText(life))
		}
		if request := r.AbandonRequest; request != nil {
			t.row("abandon request", atTime(request.RequestedAtMs)+" by "+request.RequestedBy)
		}
		if r.ExternalRef != nil {
			t.row("external ref", r.ExternalRef.Backend+" "+r.ExternalRef.ID)
		}
		if r.LargeResult != nil {
			t.row("output", a.referenceText(r.LargeResult, r.ID, registry.EntryResult))
		} else if r.Status.AwaitOutput != nil {
			t.row("output", jsonText(*r.Status.AwaitOutput))
		}
	})
}

// causeID returns the ID of the process that caused r, or "".
func causeID(r *registry.ProcessRecord) string {
	if r.Provenance.CausedBy == nil {
		return ""
	}
	return r.Provenance.CausedBy.ProcessID
}

func parentRow(t *table, r *registry.ProcessRecord) {
	if r.Parent == nil {
		t.fact("caused by", causeID(r))
		return
	}
	text := causeID(r)
	if r.Parent.Name != "" {
		text += ", as " + r.Parent.Name
	}
	if r.Parent.Detached {
		text += " (detached)"
	} else if r.Parent.Compensating {
		text += " (compensating)"
	} else if r.Parent.Cleanup {
		text += " (part of its cleanup)"
	}
	t.row("parent", text)
}

func cancellationRows(t *table, r *registry.ProcessRecord) {
	request := r.Runs.Cancellation
	if request == nil {
		return
	}
	text := "requested at " + atTime(request.AtMs)
	if request.ByParent {
		text += " by its parent"
	}
	if request.Forced {
		text += ", forced"
	}
	t.row("cancellation", strings.TrimSuffix(text+": "+request.Reason, ": "))
	if cleaningUp(r) {
		t.row("cleanup", fmt.Sprintf("may take %v from the request; cancel --force skips it", time.Duration(r.Policy.CleanupMs)*time.Millisecond))
	}
}

// runsRows prints the policy, attempts, failures and waits of a process.
func runsRows(t *table, r *registry.ProcessRecord) {
	if text := jsonText(r.Policy); text != "{}" {
		t.row("policy", text)
	}
	keyRows(t, r)
	t.fact("limit keys", strings.Join(r.LimitKeys, ", "))
	t.fact("throttled by", strings.Join(r.HeldBackBy, ", "))
	if r.Runs.Attempts > 0 {
		t.row("attempts", number(r.Runs.Attempts))
	}
	if failure := r.Runs.LastFailure; failure != nil {
		t.row("failures", number(r.Runs.Failures))
		text := atTime(failure.AtMs) + " " + failure.Code
		if failure.Message != "" {
			text += ": " + failure.Message
		}
		t.row("last failure", text)
	}
	for _, step := range r.Runs.FailingSteps {
		t.row("failing step", fmt.Sprintf("%s %s, attempt %d: %s", atTime(step.AtMs), step.Step, step.Attempts, codeAndMessage(step.Code, step.Message)))
	}
	if step, ok := stepInBackoff(&r.Runs); ok {
		t.row("backing off", "until "+atTime(r.Runs.NotBeforeMs)+", to retry "+step)
	} else if r.Runs.NotBeforeMs > 0 {
		t.row("not before", atTime(r.Runs.NotBeforeMs))
	}
	switch p := r.Runs.Parked; {
	case p == nil:
	case len(p.Children) > 0:
		t.row("suspended for", waitsFor(r))
	case len(p.EventTypes) > 0 || p.ProcessID != "" || r.Runs.NotBeforeMs == 0: // a timer has the row above
		conditions := *p
		conditions.Provisional = false // that is between the worker and the cluster
		t.row("suspended for", jsonText(conditions))
	}
	cancellationRows(t, r)
	if r.Runs.FailureRead {
		t.row("failure read", "its parent has recorded this failure, and may have done the work another way")
	}
	for _, warning := range r.Runs.Warnings {
		t.row("warning", warning)
	}
}

// pastLifeText summarizes a past generation in one line.
func pastLifeText(life registry.PastLife) string {
	text := strings.TrimSpace(life.State.String()+" "+life.Code) + " at " + atTime(life.EndedAtMs) + "; continued by " + authorText(life.By)
	if life.Bulk > 0 {
		text += " in bulk operation " + number(life.Bulk)
	}
	return strings.TrimSuffix(text+": "+life.Reason, ": ")
}

// declaredTypes lists the custom event types, omitting the core types that every process has.
func declaredTypes(types []registry.ProcessEventType) string {
	var names []string
	for _, t := range types {
		if _, core := rules.CoreEventType(t.Name); !core {
			names = append(names, t.Name)
		}
	}
	return strings.Join(names, ", ")
}

func (a *app) showRecords(ctx context.Context, s server, n subject, records []registry.ProcessRecord, nowMs uint64) error {
	return a.emit(records, func(t *table) {
		if len(records) == 0 {
			t.line(n.expand("no {jobs} match"))
			return
		}
		// The last four columns are omitted when they would be empty.
		parents := slices.ContainsFunc(records, func(r registry.ProcessRecord) bool { return r.Parent != nil })
		descendants := slices.ContainsFunc(records, func(r registry.ProcessRecord) bool { return r.Descendants != nil })
		errors := slices.ContainsFunc(records, func(r registry.ProcessRecord) bool { return rules.FailureCode(&r) != "" })
		steps := slices.ContainsFunc(records, func(r registry.ProcessRecord) bool { return len(r.Runs.FailingSteps) > 0 })
		row := func(parent, below, code, step string, cells ...string) {
			if parents {
				cells = append(cells, parent)
			}
			if descendants {
				cells = append(cells, below)
			}
			if errors {
				cells = append(cells, code)
			}
			if steps {
				cells = append(cells, step)
			}
			t.row(cells...)
		}
		row("PARENT", "DESCENDANTS", "ERROR", "FAILING STEP", "ID", "KIND", "STATUS", "ATTEMPTS", "FAILED", "WAITS FOR", "AGE", "UPDATED")
		unfinished := make(map[string]bool)
		for i, status := range readStatuses(ctx, s, records) {
			r := &records[i]
			row(cmp.Or(causeID(r), "-"), cmp.Or(countsOf(r.Descendants).String(), "-"),
				cmp.Or(shorten(rules.FailureCode(r), maxNameBytes), "-"), failingStepCell(r.Runs.FailingSteps),
				r.ID, r.Identity.Kind, status+cancelingMark(r), number(r.Runs.Attempts), number(r.Runs.Failures), waitsFor(r),
				since(r.CreatedAtMs, nowMs), since(r.UpdatedAtMs, nowMs)+" ago")
			if !r.Status.State.Terminal() {
				unfinished[r.Identity.Kind] = true
			}
		}
		if len(unfinished) > 0 {
			unservedLines(t, slices.DeleteFunc(unservedKinds(ctx, s), func(c registry.WorkCount) bool { return !unfinished[c.Kind] }))
		}
	})
}

// failingStepCell describes the newest failing step, or returns "-".
func failingStepCell(steps []registry.StepFailure) string {
	if len(steps) == 0 {
		return "-"
	}
	newest := steps[len(steps)-1]
	text := fmt.Sprintf("%s, attempt %d: %s", shorten(newest.Step, maxNameBytes), newest.Attempts, errorText(newest.Code, newest.Message))
	if len(steps) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(steps)-1)
	}
	return text
}

// stepInBackoff returns the newest failing step of a job that is suspended until a retry time.
func stepInBackoff(runs *registry.ProcessRuns) (step string, ok bool) {
	if runs.Parked == nil || runs.NotBeforeMs == 0 || len(runs.FailingSteps) == 0 {
		return "", false
	}
	return runs.FailingSteps[len(runs.FailingSteps)-1].Step, true
}

// since formats the time between two timestamps of the cluster clock.
func since(thenMs, nowMs uint64) string {
	return (time.Duration(nowMs-min(nowMs, thenMs)) * time.Millisecond).Round(time.Second).String()
}

// waitsFor describes what a process is waiting for, or returns "-".
func waitsFor(r *registry.ProcessRecord) string {
	runs := &r.Runs
	var things []string
	if r.SerialWait != nil {
		things = append(things, "its turn after "+r.SerialWait.Ahead)
	}
	if r.Suspect {
		things = append(things, "crash isolation")
	}
	for _, key := range r.HeldBackBy {
		things = append(things, "limit "+key)
	}
	if p := runs.Parked; p != nil {
		things = append(things, p.EventTypes...)
		if p.ProcessID != "" {
			things = append(things, "completion of "+p.ProcessID)
		}
		if len(p.Children) > 0 {
			things = append(things, childWaitText(p.Children))
		}
	}
	if step, ok := stepInBackoff(runs); ok {
		things = append(things, "retry of "+shorten(step, maxNameBytes)+" at "+atTime(runs.NotBeforeMs))
	} else if runs.NotBeforeMs > 0 && !r.Status.State.Terminal() {
		things = append(things, atTime(runs.NotBeforeMs))
	}
	if len(things) == 0 {
		return "-"
	}
	return strings.Join(things, ", ")
}

// childWaitText summarizes a wait for children. The record may still list some that have finished.
func childWaitText(waits []registry.ChildWait) string {
	count := 0
	for _, wait := range waits {
		count += len(wait.ProcessIDs)
	}
	if count == 1 && len(waits) == 1 {
		return "child " + waits[0].ProcessIDs[0]
	}
	return fmt.Sprintf("up to %d children", count)
}
