package decide

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// lifeRefusal explains why a process cannot be continued.
type lifeRefusal struct {
	reason string
	// child is the descendant that the reason refers to, and other is the retry, the parent or a step.
	child, other string
	steps        []string
	unsafe       *journal.Unsafe
	// otherRisks follows the text for unsafe.
	otherRisks string
	// advice replaces the usual text of the reason.
	advice string
	// keyHeld means that other holds the unique key now.
	keyHeld bool
	// forcible means that force overrides the advice.
	forcible bool
}

// Rejection reasons, in addition to those in package fsm. Bulk operations store them.
const (
	refusedRunning    = "running"
	refusedCompleted  = "completed"
	refusedExternal   = "externally_owned"
	refusedOnce       = "once"
	refusedRetried    = "retried"
	refusedHandled    = "handled"
	refusedNoStep     = "no_such_step"
	refusedUnsafe     = "needs_from"
	refusedDenied     = "denied"
	refusedBusy       = "busy"
	refusedParent     = "parent_finished"
	refusedRecovered  = "recovered"
	refusedDuplicate  = "duplicate"
	refusedReplaced   = "replaced"
	refusedRespawning = "respawning"
	refusedDropped    = "dropped"

	refusedOpenHandler  = "failure_handler"
	refusedStaleFailure = "stale_failure"
)

func (r *lifeRefusal) asError(processID string) *registry.Error {
	code, field, subject := registry.CodeInvalidArgument, "process_id", "it"
	switch {
	case r.reason == fsm.RefusedPruned && r.child == "":
		return registry.Errorf(registry.CodeNotFound, registry.Fields{ProcessID: processID}, "unknown process `%s`", processID)
	case r.reason == refusedBusy:
		code = registry.CodeBusy
	case r.reason == refusedOpenHandler:
		code, field = registry.CodeBusy, rules.FieldFailureHandler
	case r.keyHeld:
		code = registry.CodeAlreadyExists
	case r.forcible, r.child == "" && (r.unsafe != nil || r.superseded()):
		field = "force"
	}
	if r.child != "" {
		subject = "its child `" + r.child + "`"
	}
	why := map[string]string{
		fsm.RefusedPruned: "was pruned, along with its step results. Use restart to submit it again, or --from with its name if it was spawned",
		refusedDenied:     "is of a kind that the caller's token does not allow",
		refusedRunning:    "has not finished. If it is waiting, use release to run it now. If it is stalled or keeps retrying, first end it with cancel --force, which runs no cleanup",
		refusedCompleted:  "has completed. To repeat the work, submit it under a new ID",
		refusedExternal:   "is externally owned, so no worker would run it",
		refusedOnce:       "must start at most once. If a second start is safe, use --include-once",
		refusedBusy:       "has a live lease or children that are being canceled, so some of its work may still be running. Try again when that has stopped",
		refusedParent:     "is a child of `" + r.other + "`, which was deleted or is being canceled, so it would be canceled at once. Continue that parent when it has finished, or submit the work again",
		refusedRetried:    "would duplicate the work of `" + r.other + "`, which is running or has completed. To proceed anyway, first cancel that process, or prune it if it has completed",
		refusedDuplicate:  "would run beside `" + r.other + "`, which has the same unique key. Let that process finish first, or cancel it",
		refusedNoStep:     fmt.Sprintf("has no recorded step with that name. A nested step needs its full path, and a step without an outcome runs again anyway. Recorded steps: %q", r.steps),
	}[r.reason]
	switch {
	case r.advice != "":
		why = r.advice
	case r.reason == refusedStaleFailure:
		why = "handles a failure of `" + r.other + "`, which has since been deleted, continued or retried. If its work is still needed, do that in a job of another kind"
	case r.unsafe != nil && r.child != "":
		why = "needs a repair of its own: repair it by its ID, and then repeat this call. It " + unsafeText(r.child, r.unsafe) + r.otherRisks
	case r.unsafe != nil:
		why = unsafeText(processID, r.unsafe) + r.otherRisks
	case r.reason == refusedOnce && r.other != "":
		why = fmt.Sprintf("would repeat %q, which is or contains an at-most-once step that may have taken effect. If a second run is safe, use --include-once", r.other)
	case r.reason == refusedReplaced && r.child != "":
		why = r.supersededText() + ". If the work is still needed, continue that child by its ID with --force, and then repeat this call"
	case r.superseded():
		why = r.supersededText() + ". If the work is still needed, add --force"
	case r.reason == refusedRunning && r.child != "":
		why = "would be spawned a second time while it or a job below it is running. Cancel that job or let it finish"
	}
	text := rules.CutText(fmt.Sprintf("process `%s` cannot be continued: %s %s", processID, subject, why), 2*maxDetailBytes)
	return registry.Errorf(code, registry.Fields{ProcessID: processID, Field: field, Detail: text}, "%s", text)
}

// unsafeText says what a repair could do, and then what to do instead, the safest command first.
func unsafeText(id string, u *journal.Unsafe) string {
	id = rules.ShellWord(id)
	text := "has kept running after a failure"
	if len(u.Later) > 0 {
		text = "has called " + rules.CutText(rules.QuoteNames(u.Later), maxDetailBytes/2) + " after a failure or in a cleanup"
	}
	text += ", which may have undone or replaced its work. Resuming it could then have a wrong effect, such as shipping an order that was refunded. "
	if len(u.Undos) > 0 {
		text += fmt.Sprintf("If the failed call %q is an undo, first finish it: `holdfast job continue %s --rerun %s`. ", u.Undos[0], id, rules.ShellWord(u.Undos[0]))
	}
	text += fmt.Sprintf("If all its work was undone, run `holdfast job restart %s`, which repeats every step. "+
		"If only a part was, redo that part in a new job, because --from would also repeat every later call, even in other items of a map. If nothing was undone, add ", id)
	switch {
	case u.From != "":
		return text + "--force, which keeps every result, or --force --from " + rules.ShellWord(u.From) + repeatsFrom
	case len(u.Handled) > 0:
		return text + "--force, and --rerun for each caught failure that should run again: " + rules.QuoteNames(u.Handled)
	}
	return text + "--force"
}

// otherRisks names the rejections that a possible undo hides, since force overrides them all at once.
func (p *plan) otherRisks(j *journal.Plan) (text string) {
	if j.RerunProblem != nil {
		text += fmt.Sprintf(". --force would also reopen %q, which the job had given up", j.RerunProblem.Reopened)
	}
	if overdue := j.OverdueTimers(); len(overdue) > 0 {
		text += ". --force would also let overdue timers fire at once: " + rules.QuoteNames(overdue)
	}
	if p.checkRerunRows(j) != nil {
		text += ". --force would also let a SQL step among these commit again: " + rules.QuoteNames(j.RerunResults())
	}
	return text
}

// repeatsFrom follows the advice to use --from with a call.
const repeatsFrom = " to repeat that call and all later ones, with new idempotency keys"
