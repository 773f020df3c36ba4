package jobs

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// RepairedSince reports whether a spawned child or its copy is running or has completed because of a
// continue, restart or retry at or after the given time.
func RepairedSince(job *registry.ProcessRecord, ms uint64) bool {
	continued := func(past registry.PastLife) bool { return !past.AsNew && past.ContinuedAtMs >= ms }
	copied := job.Parent == nil && job.CreatedAtMs >= ms
	return runningOrCompleted(*job) && (copied || slices.ContainsFunc(job.PastLives, continued))
}
