package work

import (
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func (a *attempt) storeProgress(payload registry.JSON) error {
	var stored registry.ProcessEventAppendResult
	// An error would fail the step that reports its progress, and so repeat it. So would a yield, in a
	// handler without steps.
	onlyLend := func(blockedAt time.Time) bool {
		blocked := 0
		// A goroutine of its own may report the progress of a function that keeps working.
		if caller := inspectStack(); caller.handler || caller.steps > 0 {
			blocked = 1
		}
		a.tryLend(blockedAt, blocked)
		return a.Yielded.Load()
	}
	defer a.ReclaimSlot()
	err := a.AwaitQuota(a.Lease.Context(), onlyLend, func() (err error) {
		stored, err = a.Lease.AppendEvent(a.Lease.Context(), registry.ProcessEventAppendRequest{EventType: EventProgress, Payload: payload})
		return err
	})
	a.Journal.NoteOwnEvent(stored.Event.Sequence)
	if err != nil && a.engine.runsOn() {
		return nil
	}
	if journal.NeverStored(err) {
		return Fail(FailureOutput, fmt.Errorf("cannot store progress: %w", err))
	}
	return err
}
