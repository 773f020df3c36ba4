package rules

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// LockRegistration returns the registration of a process that only names a lock. Workers ignore
// externally owned processes.
func LockRegistration(id string) registry.ProcessRegistration {
	input := registry.ProcessInput{Kind: registry.InputExternal}
	return registry.ProcessRegistration{ID: id, Input: input, Identity: registry.DeriveIdentity(input), Disposition: registry.ExternallyOwned}
}

// IsLock reports whether a stored registration is that of [LockRegistration].
func IsLock(stored *registry.ProcessRegistration) bool {
	lock := LockRegistration(stored.ID)
	CompleteRegistration(&lock)
	return Similar(&lock, stored) && len(stored.Input.Metadata) == 0
}

// IsJob reports whether a process declares the journal that the jobs of every release have.
func IsJob(r *registry.ProcessRegistration) bool {
	return slices.ContainsFunc(r.EventTypes, func(t registry.ProcessEventType) bool { return t.Name == EventStep })
}
