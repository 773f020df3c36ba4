package journal

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file has the rules for spawning children and recording their outcomes. Spec 9.9.

const (
	// maxChildMessageBytes limits the copy of a child's failure message.
	maxChildMessageBytes = 1024
	// UnnamedKeyID marks a child that gets its parent's keys, until [Spawn] knows its path.
	UnnamedKeyID = "?"
)

// FailureChildDeleted is the code of a detached child that was deleted before its result was read.
const FailureChildDeleted = "child_deleted"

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

// DeletedChild returns what stands in for the output of a child that no longer exists.
func DeletedChild() registry.ProcessAwaitOutput {
	return Failed(FailureChildDeleted, "the child was deleted before its result was read")
}

// ChildOutcome returns the outcome of the wait at path, whose child has finished. If that has the child's
// large result, the writer must replace it with a copy.
func ChildOutcome(path Path, spawn *Entry, output *registry.ProcessAwaitOutput, large *registry.LargeValue, endedAtMs uint64) *Entry {
	switch {
	case output.Kind != registry.OutputSuccess:
		return &Entry{Kind: KindFailure, Path: path, Child: spawn.Child, EndedMs: endedAtMs, Error: &Error{
			Code: cmp.Or(output.Code, output.Kind.State().String()), Message: childMessage(output.Message),
		}}
	case spawn.Detached: // it can be deleted before its parent
		return &Entry{Kind: KindJoined, Path: path, Value: output.Value, Large: large, EndedMs: endedAtMs}
	}
	return &Entry{Kind: KindJoined, Path: path, EndedMs: endedAtMs}
}

// childMessage shortens a long message in the middle. Each level of a tree adds a prefix, so the
// original cause is at the end.
func childMessage(text string) string {
	const gap, keep = " … ", maxChildMessageBytes/2 - 4
	if len(text) <= maxChildMessageBytes {
		return text
	}
	return rules.CutText(text, keep) + gap + strings.ToValidUTF8(text[len(text)-keep:], "")
}

// Deadlock explains why job must not wait for other: that one cannot start until job or one of its
// ancestors has finished. Otherwise it returns "". get reads an ancestor.
func Deadlock(job, other *registry.ProcessRecord, get func(id string) (registry.ProcessRecord, error)) (string, error) {
	if other.SerialWait == nil {
		return "", nil
	}
	for depth := 0; job.ID != other.SerialWait.Holder; depth++ {
		if job.Parent == nil || job.Parent.Detached || depth == registry.MaxTreeDepth {
			return "", nil
		}
		parent, err := get(job.Provenance.CausedBy.ProcessID)
		if err != nil {
			return "", err
		}
		job = &parent
	}
	return fmt.Sprintf("job `%s` cannot start before `%s` has finished, because both have the serial key %q: do not wait for it, or use another key",
		other.ID, job.ID, other.Serial.Key), nil
}

// DowngradeCompensating turns the compensating children among writes into cleanup children, which is all
// that a cluster before storage format 4 can store. It reports whether there were any.
func DowngradeCompensating(writes []Write) (changed bool) {
	for _, w := range writes {
		if w.Child != nil && w.Child.Parent.Compensating {
			w.Child.Parent.Compensating = false
			changed = true
		}
	}
	return changed
}

// SpawnDeniedAdvice ends the message of a [rules.FailureSpawnDenied].
const SpawnDeniedAdvice = "give the worker a token that may use the kinds of its children"
