package workflow_test

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// parcels ships two parcels, each when it is paid. It checks them from the cutover on, unless that is zero.
func parcels(cutover time.Time, ship behavior) program {
	parcel := func(number string) program {
		check := func(ctx context.Context, f *flow) error {
			if cutover.IsZero() || f.run.Now().Before(cutover) {
				return nil
			}
			return f.step(ctx, "check-"+number, works)
		}
		return sequence(receive("paid-"+number), check, step("ship-"+number, ship))
	}
	return sequence(parcel("1"), parcel("2"))
}

// shipFirstParcel leaves a job that waits for its second payment, and no worker.
func (x *fixture) shipFirstParcel(code program) {
	x.Helper()
	stop := x.start(code)
	x.signal("paid-1", "")
	x.awaitStep("ship-1")
	x.awaitSuspension()
	stop()
}

func TestCutover(t *testing.T) {
	oldCode := parcels(time.Time{}, works)
	newCode := func(untilCutover time.Duration) program { return parcels(time.Now().Add(untilCutover), works) }
	finish := func(x *fixture, code program, ran string) {
		x.Helper()
		x.serve(code)
		x.signal("paid-2", "")
		x.completes("")
		x.hasRun(ran)
		x.equal("the warnings", x.warnings(), "[]")
	}

	for name, test := range map[string]struct {
		before func(x *fixture, code program)
		ran    string
	}{
		"half_by_old_code": {func(x *fixture, _ program) { x.shipFirstParcel(oldCode) }, "check-2 ship-1 ship-2"},
		"half_by_new_code": {(*fixture).shipFirstParcel, "check-2 ship-1 ship-2"},
		"early_signal_taken_late": {func(x *fixture, _ program) {
			stop := x.start(oldCode)
			x.awaitSuspension()
			stop()
			x.signal("paid-1", "")
		}, "check-1 check-2 ship-1 ship-2"},
	} {
		inBubble(t, name, func(x *fixture) {
			code := newCode(time.Minute)
			test.before(x, code)
			time.Sleep(time.Minute)
			finish(x, code, test.ran)
		})
	}
	inBubble(t, "continue", func(x *fixture) { x.repairAfterCutover(registry.Continuation{}) })
	inBubble(t, "rerun", func(x *fixture) { x.repairAfterCutover(rerun("ship-*")) })
	// The turns after the cut get the time of the repair.
	inBubble(t, "rerun_takes_later_branches_anew", func(x *fixture) {
		x.submit()
		x.signal("paid-1", "")
		x.signal("paid-2", "")
		x.serve(batch(step("reserve", down), newCode(time.Minute)))
		x.fails("some_are_down")
		x.hasRun("reserve ship-1 ship-2")
		x.repaired.Store(true)
		time.Sleep(time.Minute)
		x.rerunsByForce("check-1 check-2 reserve", "reserve")
	})

	inBubble(t, "rollback_stops_until_new_code_is_back", func(x *fixture) {
		code := newCode(-time.Minute)
		x.shipFirstParcel(code)
		x.hasRun("check-1 ship-1")
		stop := x.serve(oldCode)
		x.signal("paid-2", "")
		x.contains(x.failsAttempt(work.FailureReplayDiverged), "expected step 'check-1'")
		x.hasRun("")
		stop()
		x.serve(code)
		x.completes("")
		x.hasRun("check-2 ship-2")
	})
	inBubble(t, "old_worker_after_cutover_skips_step", func(x *fixture) {
		code := newCode(-time.Minute)
		x.shipFirstParcel(oldCode)
		x.serve(code)
		x.signal("paid-2", "")
		x.contains(x.failsAttempt(work.FailureReplayDiverged), "found step 'check-1'")
		x.hasRun("ship-1")
		x.update(registry.ProcessUpdate{Lenient: true})
		x.completes("")
		x.hasRun("check-1 check-2 ship-2")
	})
}

// repairAfterCutover checks that a shipment which has failed before the cutover stays on the old path.
func (x *fixture) repairAfterCutover(how registry.Continuation) {
	stop := x.start(parcels(time.Time{}, down))
	x.signal("paid-1", "")
	x.fails("down")
	stop()
	x.serve(parcels(time.Now(), works))
	x.must(x.continueJob(how))
	x.signal("paid-2", "")
	x.completes("")
	x.hasRun("check-2 ship-1 ship-1 ship-2")
	x.hasNewKeys("")
}

func TestCutover_ReplayTestRejectsOneInThePast(t *testing.T) {
	var history []byte
	var shipped time.Time
	inBubble(t, "export", func(x *fixture) {
		x.shipFirstParcel(parcels(time.Time{}, works))
		shipped = time.Now()
		record, err := x.r.GetProcess(x.Context(), x.id)
		x.must(err)
		history, err = json.Marshal(journal.History{Record: record, Events: x.events()})
		x.must(err)
	})
	x := &fixture{T: t, crashes: new(crashes)}
	replay := func(cutover time.Time) error {
		register := func(w *work.Worker) { work.HandleWorkflow(w, "job", x.handler(parcels(cutover, works))) }
		return worktest.Replay(t, history, register).Err()
	}
	x.must(replay(shipped.Add(time.Hour)))
	x.contains(replay(shipped.Add(-time.Hour)), "found step 'check-1'")
}
