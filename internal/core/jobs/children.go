package jobs

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides when the wait for a child is over, and with which outcome. Spec 9.9.

// FinishedChild is what a parent needs to know of a spawned child that has finished.
type FinishedChild struct {
	Output    registry.ProcessAwaitOutput
	Large     *registry.LargeValue
	EndedAtMs uint64
	// ByParent means that it was canceled because its parent was.
	ByParent bool
}

// DeletedChild stands in for a child that no longer exists.
func DeletedChild() *FinishedChild {
	return &FinishedChild{Output: journal.Failed(rules.FailureChildDeleted, "the child was deleted before its result was read")}
}

// ReadChild reads a child that job has spawned, and calls [CheckChild].
func ReadChild(ctx context.Context, r registry.Processes, job *registry.ProcessRecord, id string) (*FinishedChild, error) {
	child, err := r.GetProcess(ctx, id)
	if errors.Is(err, registry.ErrNotFound) {
		return DeletedChild(), nil
	} else if err != nil {
		return nil, err
	}
	return CheckChild(ctx, r, job, &child)
}

// CheckChild returns nil for a child that is still running, and a [*Failure] if job must not wait for it.
func CheckChild(ctx context.Context, r registry.Processes, job, child *registry.ProcessRecord) (*FinishedChild, error) {
	if err := journal.CheckChild(job.ID, child); err != nil {
		return nil, Fatal(rules.FailureInvalidStep, "%v", err)
	}
	if output := child.Status.AwaitOutput; output != nil {
		request := child.Runs.Cancellation
		return &FinishedChild{*output, child.LargeResult, child.EndedAtMs, request != nil && request.ByParent}, nil
	}
	if !child.Parent.Detached { // the registry has checked its serial key
		return nil, nil
	}
	return nil, CheckDeadlock(ctx, r, job, child)
}

// CheckDeadlock returns a [*Failure] if job must not wait for other, because that cannot start until job
// or one of its ancestors has finished.
func CheckDeadlock(ctx context.Context, r registry.Processes, job, other *registry.ProcessRecord) error {
	if other.SerialWait == nil {
		return nil
	}
	for depth := 0; job.ID != other.SerialWait.Holder; depth++ {
		if job.Parent == nil || job.Parent.Detached || depth == registry.MaxTreeDepth {
			return nil
		}
		parent, err := r.GetProcess(registry.WithLargeValues(ctx), job.Provenance.CausedBy.ProcessID)
		if err != nil {
			return err
		}
		job = &parent
	}
	return Fatal(rules.FailureCannotWait, "job `%s` cannot start before `%s` has finished, because both have the serial key %q: do not wait for it, or use another key",
		other.ID, job.ID, other.Serial.Key)
}

// Failed reports whether the child has finished without a result.
func (c *FinishedChild) Failed() bool { return c.Output.Kind != registry.OutputSuccess }

// Outcome returns the outcome of the wait at path. If that has the child's large result, the writer must
// replace it with a copy.
func (c *FinishedChild) Outcome(path journal.Path, spawn *journal.Entry) *journal.Entry {
	outcome := &journal.Entry{Kind: journal.KindJoined, Path: path, EndedMs: c.EndedAtMs}
	if c.Failed() {
		outcome.Kind, outcome.Child = journal.KindFailure, spawn.Child
		outcome.Error = &journal.Error{Code: cmp.Or(c.Output.Code, c.Output.Kind.State().String()), Message: childMessage(c.Output.Message)}
	} else if spawn.Detached { // it can be deleted before its parent
		outcome.Value, outcome.Large = c.Output.Value, c.Large
	}
	return outcome
}

// childMessage shortens a long message in the middle. Each level of a tree adds a prefix, so the
// original cause is at the end.
func childMessage(text string) string {
	const maxBytes = 1024
	const gap, keep = " … ", maxBytes/2 - 4
	if len(text) <= maxBytes {
		return text
	}
	return rules.CutText(text, keep) + gap + strings.ToValidUTF8(text[len(text)-keep:], "")
}
