package decide

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const newStartTimeWarning = "The workflow gets a new start time, so finished steps run again if that is in their names, " +
	"and stall the job if it is an argument. --rerun keeps the time."

// rerunRefusal explains the [journal.RerunProblem] of a plan.
func rerunRefusal(j *journal.Plan) *lifeRefusal {
	refusal := &lifeRefusal{reason: refusedUnsafe}
	switch problem := j.RerunProblem; {
	case problem.PlainJob:
		refusal.advice = "is not a workflow, so --rerun does not apply. Continue it without --rerun, or use --from with the step"
	case problem.Unmatched != "":
		refusal.reason = refusedNoStep
		refusal.advice = fmt.Sprintf("has no failure that matches %q, and no finished step of that name. "+
			"A nested call needs its full path. A call that was still running or retrying, even an undo, resumes in a continue without --rerun. "+
			"A child or question that has succeeded needs --from. Recorded failures: %s",
			problem.Unmatched, rules.QuoteNames(j.Failures()))
	case problem.ActedOn != "":
		refusal.advice = fmt.Sprintf("has already acted on the outcome of %q, so --rerun cannot repeat it. "+
			"If that is an undo which has succeeded, it needs no repair, so leave it out. Otherwise, use --from %s"+repeatsFrom,
			problem.ActedOn, rules.ShellWord(problem.ActedOn))
	case problem.Finished != "":
		return finishedUndoRefusal(problem.Finished)
	case problem.Resumes != "":
		refusal.advice = fmt.Sprintf("would resume from %q, because a named call may not belong to the workflow's reaction to an error. "+
			"To finish a failed undo, name only that undo, and if that is rejected too, finish it by hand. "+
			"Only if the workflow has undone nothing, add --from %s, which resumes its work", problem.Resumes, journal.FromEnd)
	case j.KeptCause != "":
		refusal.advice = fmt.Sprintf("would also discard %q, which was given up or has stopped some work after the named call failed. That work would run again. "+
			"If it only waits or belongs to the undo, add --rerun %s. Otherwise, finish the undo by hand", problem.Reopened, rules.ShellWord(problem.Reopened))
	default:
		refusal.advice = fmt.Sprintf("would reopen %q, which the workflow had given up and may have replaced with other calls. "+
			"A step could now succeed, and a wait would start over and take a late signal. "+
			"If that is safe, add --rerun %s or a pattern for all such calls. Otherwise, do the remaining work in a new job", problem.Reopened, rules.ShellWord(problem.Reopened))
	}
	return refusal
}

func finishedUndoRefusal(step string) *lifeRefusal {
	advice := fmt.Sprintf("has already run %q successfully. If that is an undo, it needs no repair, and a rerun would resume the work that was undone. "+
		"Only if the workflow has undone nothing, add --from %s to repeat the step and resume", step, journal.FromEnd)
	return &lifeRefusal{reason: refusedUnsafe, advice: advice}
}

// undoAdvice precedes all advice that would leave a failed undo behind. names has the calls that may be undos.
func undoAdvice(names []string) string {
	const check = ", and check with --dry-run that no other call is discarded. "
	if len(names) != 1 {
		return "If an undo has failed, first finish it with --rerun and its name" + check
	}
	return fmt.Sprintf("If the failed call %q is an undo, first finish it, as with --rerun %s", names[0], rules.ShellWord(names[0])) + check
}

// failureHandlerWarnings is for a rerun. Most reruns let a job succeed, but that of an undo never does.
func failureHandlerWarnings(life *fsm.Life, how registry.Continuation) []string {
	if how.Rerun == nil || life.OnFailure == "" || life.Status.State != registry.StateFailed {
		return nil
	}
	return []string{fmt.Sprintf("If the job fails again, as it does after an undo, its failure handler %q runs again, with new idempotency keys.", life.OnFailure)}
}

// checkRerunTimers makes the operator decide on the overdue timers of a workflow, or of a child that resumes.
func (p *plan) checkRerunTimers(life *fsm.Life, j *journal.Plan) *lifeRefusal {
	if p.how.Rerun == nil || p.how.From == journal.FromEnd || life.Runs.Workflow == "" {
		return nil
	}
	overdue := j.OverdueTimers()
	if len(overdue) == 0 {
		return nil
	}
	remedy := "add"
	if j != p.known.plan {
		remedy = "first continue that child by its ID with"
	}
	advice := fmt.Sprintf("has overdue timers: %s. Such a timer wins if it is in a race with a call that runs again. "+
		"In that case, %s --rerun %s: the timer starts over, which also reopens any race that it has won. "+
		"A pattern matches those that have not fired", rules.QuoteNames(overdue), remedy, rules.ShellWord(overdue[len(overdue)-1]))
	if p.known.plan.KeptCause == "" { // otherwise that option would resume the work which the undo follows
		advice += ". To keep the timers that you do not name, add --from " + journal.FromEnd
	}
	return &lifeRefusal{reason: refusedUnsafe, advice: advice}
}

// checkRerunRows rejects a finished step whose row an outbox relay may have deleted. Only that row keeps a
// SQL step from committing twice, and the cluster knows neither which steps those are nor which rows are left.
func (p *plan) checkRerunRows(j *journal.Plan) *lifeRefusal {
	steps := j.RerunResults()
	if len(steps) == 0 || p.how.IncludeOnce {
		return nil
	}
	var hasRelay bool
	p.read(func(v fsm.View) { hasRelay = len(v.Outboxes(p.nowMs)) > 0 })
	if !hasRelay {
		return nil
	}
	advice := fmt.Sprintf("would repeat finished steps: %s. A SQL step among them would commit again if an outbox relay has deleted its stored result. "+
		"If none is a SQL step, or the job was first submitted within the relay's --step-grace, add --include-once, which also lets at-most-once steps run again. "+
		"Otherwise, do not name the SQL steps. If their arguments then stall the job, use `job release --lenient`, "+
		"unless the job has undone its work: that needs `job cancel --force` and `job restart`", rules.QuoteNames(steps))
	return &lifeRefusal{reason: refusedOnce, advice: advice}
}
