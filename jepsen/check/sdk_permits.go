package check

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// checkSDKPermits checks that limited steps are charged and leave nothing behind, and that an
// at-most-once step has at most one execution.
func checkSDKPermits(run *sdkRun) string {
	if run.stored != nil && run.stored.Permits > 0 {
		run.violations = append(run.violations, violated(NoPermitLeaks, "%d steps have a permit or wait for one at the end", run.stored.Permits))
	}
	limited := 0
	for _, j := range run.jobs {
		var used uint64
		for i, act := range j.Acts {
			executions := j.reported(history.ReportExecuted, strconv.Itoa(i))
			if act.Type == history.ActOnce && len(executions) > 1 {
				run.violate(OnceRunsOnce, j, executions[1].AtNs, "step %d ran in %s and in %s", i, executions[0].Process, executions[1].Process)
			}
			if act.Limited {
				limited += len(executions)
				used += history.SDKUsage * uint64(len(executions))
			}
		}
		for _, stored := range j.stored {
			run.checkCharges(j, stored.Record, used)
		}
	}
	return fmt.Sprintf("%d executions of limited steps", limited)
}

func (run *sdkRun) checkCharges(j *sdkJob, record *registry.ProcessRecord, used uint64) {
	var charged uint64
	if record.Runs.Usage != nil {
		charged = history.UnitsIn(record.Runs.Usage.Own)
	}
	if charged < used {
		run.violate(UsageIsCharged, j, 0, "it used %d, but was charged %d", used, charged)
	}
	if slices.ContainsFunc(record.Budgets, func(b registry.BudgetStatus) bool { return history.UnitsIn(b.Reserved) > 0 }) {
		run.violate(NoPermitLeaks, j, 0, "a budget has a reservation at the end: %s", jsonText(record.Budgets))
	}
	if j.Budget && (len(record.Budgets) != 1 || history.UnitsIn(record.Budgets[0].Spent) < charged) {
		run.violate(UsageIsCharged, j, 0, "it was charged %d, but its budgets are %s", charged, jsonText(record.Budgets))
	}
}
