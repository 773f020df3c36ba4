package journal

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file has the rules for recording the spawn of children. Spec 9.9.

// UnnamedKeyID marks a child that gets its parent's keys, until [Spawn] knows its path.
const UnnamedKeyID = "?"

// CheckWidth returns an error if a job cannot have another child besides those that it has spawned and
// those that are pending.
func (j *Journal) CheckWidth(pending int) error {
	if j.children+pending >= registry.MaxChildren {
		return fmt.Errorf("a job can have %d children: spawn children that each spawn a part of them", registry.MaxChildren)
	}
	return nil
}

// Spawn names an adopted child, and returns the entry to store with it. cleanup means that the job is
// known to be canceled.
func Spawn(path Path, child *registry.ProcessRegistration, after Path, cleanup bool) *Entry {
	child.Parent.Name, child.Parent.Cleanup = path.String(), cleanup || child.Parent.Compensating
	if child.Parent.KeyID != "" {
		child.Parent.KeyID = string(path) // the registry turns it into the parent's key
	}
	return &Entry{Kind: KindSpawn, Path: path, Child: child.ID, JobKind: child.Identity.Kind, Detached: child.Parent.Detached, After: after}
}

// SpawnDeniedAdvice ends the message of a [rules.FailureSpawnDenied].
const SpawnDeniedAdvice = "give the worker a token that may use the kinds of its children"
