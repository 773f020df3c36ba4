package decide

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// rerunRefusal explains the [journal.RerunProblem] of a plan.
func rerunRefusal(j *journal.Plan) *lifeRefusal {
	refusal := &lifeRefusal{reason: refusedUnsafe}
	switch problem := j.RerunProblem; {
	case problem.PlainJob:
		refusal.advice = "is not a workflow, so --rerun does not apply. Continue it without --rerun, or use --from with the step"
	case problem.Unmatched != "":
		refusal.reason = refusedNoStep
		refusal.advice = fmt.Sprintf("has no failure that matches %q, and no finished step of that name. A nested call needs its full path. Recorded failures: %s",
			problem.Unmatched, rules.QuoteNames(j.KeptFailures()))
	case problem.ActedOn != "":
		refusal.advice = fmt.Sprintf("has already acted on the outcome of %q, so --rerun cannot repeat it. Use --from %s"+repeatsFrom,
			problem.ActedOn, rules.ShellWord(problem.ActedOn))
	default:
		refusal.advice = fmt.Sprintf("would reopen %q, which the workflow had given up and may have replaced with other calls. "+
			"If that is safe, add --rerun %s or a pattern for all such calls. Otherwise, do the remaining work in a new job", problem.Reopened, rules.ShellWord(problem.Reopened))
	}
	return refusal
}
