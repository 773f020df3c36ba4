package jobs

import (
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// TimeLeftMs returns a time within which a job's total timeout does not elapse, or false if it has none.
// Only the cluster knows when it does: the timeout stops during an outage, and an operator can change it.
func TimeLeftMs(job *registry.ProcessRecord, nowMs uint64) (uint64, bool) {
	if job.Policy.TotalMs == 0 {
		return 0, false
	}
	if journal.LastContinue(job).AsNew { // the timeout began in an earlier generation
		return 0, true
	}
	endMs := job.CreatedAtMs + job.Policy.TotalMs
	return endMs - min(endMs, nowMs), true
}
