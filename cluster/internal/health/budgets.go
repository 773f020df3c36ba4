package health

import (
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxBudgetFindings limits the number of budgets that are reported individually.
const maxBudgetFindings = 10

// Exhausted reports the budgets that steps are waiting to have raised. Call it before [Checker.Run].
// These are notices, because the cluster itself is healthy. A caller that may not read jobs gets only
// their number.
func (c *Checker) Exhausted(budgets []registry.BudgetStatus, readsJobs bool) {
	named := budgets[:min(len(budgets), maxBudgetFindings)]
	if !readsJobs {
		named = nil
	}
	for _, budget := range named {
		var spent []string
		for _, total := range budget.Total {
			spent = append(spent, fmt.Sprintf("%s %d of %d", total.Unit, rules.AmountOf(budget.Spent, total.Unit), total.Value))
		}
		c.add(registry.SeverityNotice, "budget", "", fmt.Sprintf("steps are waiting until the budget of job %q is raised: it has spent %s", budget.ProcessID, strings.Join(spent, ", ")),
			"cancel its jobs, or raise it: holdfast job budget --add "+exampleRaise(budget)+" "+rules.ShellOperand(budget.ProcessID))
	}
	if len(budgets) > len(named) {
		c.add(registry.SeverityNotice, "budget", "", fmt.Sprintf("budgets that steps are waiting to have raised: at least %d", len(budgets)),
			"an operator can list the first ones: holdfast cluster status")
	}
}

// exampleRaise leaves the amount to the operator, and also the unit if there are several.
func exampleRaise(budget registry.BudgetStatus) string {
	if len(budget.Total) == 1 {
		return budget.Total[0].Unit + "=N"
	}
	return "UNIT=N"
}
