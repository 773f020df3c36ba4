package work

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// strayAdvice is for a missing call that a step's goroutine may have made with an outer context. Such a call is
// recorded outside the step, and no replay makes it once the step has finished. It cannot be waived, because it
// looks like the call of a concurrent branch, whose order a replay has to repeat.
func (c *call) strayAdvice(owner *stepRun, missing *journal.Gap) string {
	step := owner.order.StepAround(missing, c.replay.Journal)
	if step == "" {
		return ""
	}
	return fmt.Sprintf(". If the finished step %q made that call on a goroutine with an outer context, "+
		"pass on the context that the step's function received, "+
		"and run `holdfast job release --lenient` for this job. %s", step, undoneAdvice)
}
