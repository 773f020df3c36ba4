package jobs

import "github.com/holdfast-registry/holdfast/registry"

// Recovery is what a sweep does with a job whose lease is free, or whose holder is dead.
type Recovery uint8

const (
	// Ignore leaves the job alone: its owner is still running it, or no worker may.
	Ignore Recovery = iota + 1
	// AbandonRequested abandons the job because it has an abandon request.
	AbandonRequested
	// Requeue releases the lease, so that ClaimNext dispatches the job again.
	Requeue
	// AbandonDead abandons the job because the only owner that may run it is dead.
	AbandonDead
)

// RecoveryOf decides from the record alone, in the order of spec A22.
func RecoveryOf(job *registry.ProcessRecord, dead func(registry.LeaseOwnerIdentity) bool) Recovery {
	switch {
	case job.Status.State.Terminal():
		return Ignore
	case job.AbandonRequest != nil:
		return AbandonRequested
	case job.Disposition == registry.ExternallyOwned:
		return Ignore
	case job.Disposition == registry.Rerunnable || job.FirstStarted == nil:
		return Requeue
	case dead(job.FirstStarted.Owner):
		return AbandonDead
	}
	return Ignore
}
