package decide

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const unmarkedUndoAdvice = "would finish an undo, but the cluster needs storage format 8 to keep it from resuming other work. " +
	"Finish the upgrade first. If the job's code has not changed since the job failed, you can add --force instead"

// rerunRefusal explains the [journal.RerunProblem] of a plan.
func rerunRefusal(j *journal.Plan) *lifeRefusal {
	refusal := &lifeRefusal{reason: refusedUnsafe}
	switch problem := j.RerunProblem; {
	case problem.PlainJob:
		refusal.advice = "is not a workflow, and its worker has recorded no turns, so --rerun does not apply. Continue it without --rerun, or use --from with the step"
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
	default:
		refusal.forcible = true
		refusal.advice = fmt.Sprintf("would reopen %q, which the job had given up and may have undone or replaced. "+
			"A step could now succeed, and a wait would start over and take a late signal. "+
			"Do the remaining work by hand or in a new job. If reopening is safe, add --force", problem.Reopened)
	}
	return refusal
}

// failureHandlerWarnings is for a rerun. Most reruns let a job succeed, but that of an undo never does.
func failureHandlerWarnings(life *fsm.Life, how registry.Continuation) []string {
	if how.Rerun == nil || life.OnFailure == "" || life.Status.State != registry.StateFailed {
		return nil
	}
	return []string{fmt.Sprintf("If the job fails again, as it does after an undo, its failure handler %q runs again, with new idempotency keys.", life.OnFailure)}
}

// checkTimers makes the operator decide on the overdue timers of a job, or of a child that resumes.
func (p *plan) checkTimers(life *fsm.Life, j *journal.Plan) *lifeRefusal {
	overdue := j.OverdueTimers()
	if len(overdue) == 0 || journal.Overrides(p.how) {
		return nil
	}
	remedy, option := "add", "--rerun"
	if j != p.known.plan {
		remedy = "first continue that child by its ID with"
	}
	if !rules.HasTurns(&life.ProcessRecord) || j.NewKeys {
		option = "--from"
	}
	advice := fmt.Sprintf("has overdue timers: %s. If one races a call that runs again, the timer wins, and the job could run both that call and its fallback. "+
		"To start the timer over, %s %s %s. If the timers may fire at once, add --force",
		rules.QuoteNames(overdue), remedy, option, rules.ShellWord(overdue[len(overdue)-1]))
	return &lifeRefusal{reason: refusedUnsafe, forcible: true, advice: advice}
}

// checkRerunRows rejects a finished step whose row an outbox relay may have deleted. Only that row keeps a
// SQL step from committing twice, and the cluster knows neither which steps those are nor which rows are left.
func (p *plan) checkRerunRows(j *journal.Plan) *lifeRefusal {
	steps := j.RerunResults()
	if len(steps) == 0 || p.how.IncludeOnce || p.how.Force {
		return nil
	}
	var hasRelay bool
	p.read(func(v fsm.View) { hasRelay = len(v.Outboxes(p.nowMs)) > 0 })
	if !hasRelay {
		return nil
	}
	advice := fmt.Sprintf("would repeat finished steps: %s. A SQL step among them would commit again if an outbox relay has deleted its stored result. "+
		"Do not name SQL steps. If none of these is one, or the job was first submitted within the relay's --step-grace, add --force", rules.QuoteNames(steps))
	return &lifeRefusal{reason: refusedOnce, forcible: true, advice: advice}
}
