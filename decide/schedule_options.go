package decide

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// keepControls gives the jobs of a spec the failure handler and the budget flags of the spec that it
// replaces. Their absence cannot mean "none", because a client that does not know them omits them
// from what it has read.
func keepControls(spec registry.ScheduleSpec, old *registry.ScheduleSpec) registry.ScheduleSpec {
	if old == nil {
		return spec
	}
	spec.Jobs = slices.Clone(spec.Jobs)
	for i := range spec.Jobs {
		job, before := &spec.Jobs[i].Registration, &old.Jobs[min(i, len(old.Jobs)-1)].Registration
		job.OnFailure = cmp.Or(job.OnFailure, before.OnFailure)
		if before.Budget != nil && job.Budget != nil && len(job.Budget.Amounts) > 0 {
			job.Budget = new(*job.Budget)
			job.Budget.Cancel = job.Budget.Cancel || before.Budget.Cancel
			job.Budget.Locked = job.Budget.Locked || before.Budget.Locked
		}
	}
	return spec
}
