package work

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// holdAs leases a process for an owner who is not the worker.
func (b *workbench) holdAs(owner, id string) registry.ProcessLease {
	b.t.Helper()
	outcome, err := b.ClaimProcessLease(b.t.Context(), id, identity(owner), 60_000)
	if err != nil || outcome.Acquired == nil {
		b.t.Fatalf("%+v, %v", outcome, err)
	}
	return *outcome.Acquired
}

// identity is an owner on this host. The one called dead has the pid of this
// process, which began at another time.
func identity(owner string) registry.LeaseOwnerIdentity {
	me := client.LocalOwner(owner)
	me.IncarnationID = "1"
	if owner == "dead" {
		me.Liveness.ProcessStart = "1"
	}
	return me
}

// startAs records that an owner began a process, and gives the lease back.
func (b *workbench) startAs(owner, id string) {
	b.t.Helper()
	lease := b.holdAs(owner, id)
	if _, err := b.Registry.RecordFirstStarted(b.t.Context(), id, registry.ProcessStarted{Owner: identity(owner), StartedAtMs: 1}, lease.Fence()); err != nil {
		b.t.Fatal(err)
	}
	if err := b.CompleteProcessLease(b.t.Context(), registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: lease.LeaseToken}); err != nil {
		b.t.Fatal(err)
	}
}

// sweep makes one sweep of a worker that does not run.
func (b *workbench) sweep(w *Worker) {
	b.t.Helper()
	if err := w.sweeper.sweep(b.t.Context()); err != nil {
		b.t.Fatal(err)
	}
}

// diesAfterReclaim never releases a lease.
type diesAfterReclaim struct{ *workbench }

func (diesAfterReclaim) CompleteProcessLease(context.Context, registry.ProcessLeaseCompletion) error {
	return nil
}

func TestOrphanSweep_CrashCostsTheJobNoAttempt(t *testing.T) {
	b := newWorkbench(t)
	b.register("p", registry.Rerunnable)
	b.holdAs("dead", "p")
	b.sweep(b.workerOver(diesAfterReclaim{b}, nil))
	b.pass(2 * ttl)
	b.holdAs("next", "p")
	if runs := b.get("p").Runs; runs.Failures != 1 {
		t.Errorf("the job has %d failures: %+v", runs.Failures, runs.PastLeases)
	}
}

// lastToken is the last fencing token that was granted for a process.
func (b *workbench) lastToken(id string) uint64 {
	b.t.Helper()
	status, err := b.CheckFence(b.t.Context(), id, 1)
	if err != nil {
		b.t.Fatal(err)
	}
	return status.FencingToken
}

// TestLease_LossStopsTheHandler: nothing is written, and what becomes of the
// process depends on whether it may be run again. A22.
func TestLease_LossStopsTheHandler(t *testing.T) {
	slowtest.Mark(t)
	for _, test := range []struct {
		name   string
		lose   func(b *workbench, run *Run)
		answer error
	}{
		{"by time", func(b *workbench, _ *Run) { b.boot.pass(ttl) }, errors.New("stopped")},
		{"by time, and the handler finished too late", func(b *workbench, _ *Run) { b.boot.pass(ttl) }, nil},
		{"by the cluster", func(b *workbench, run *Run) {
			lease := run.Lease().Lease()
			if err := b.CompleteProcessLease(b.t.Context(), registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: lease.LeaseToken}); err != nil {
				b.t.Error(err)
			}
			if _, err := run.Lease().AppendEvent(b.t.Context(), registry.ProcessEventAppendRequest{EventType: "note", Payload: registry.JSON(`1`)}); !errors.Is(err, client.ErrLeaseLost) && !errors.Is(err, registry.ErrFenced) {
				b.t.Errorf("a write under a released lease: %v", err)
			}
		}, errors.New("stopped")},
	} {
		for _, disposition := range []registry.RecoveryDisposition{registry.Rerunnable, registry.OwnerBound} {
			t.Run(fmt.Sprintf("%s of %s work", test.name, disposition), func(t *testing.T) {
				b := newWorkbench(t)
				b.register("p", disposition)
				var failing atomic.Bool
				failing.Store(true)
				b.renew = func() error {
					if failing.Load() {
						return failure(registry.CodeNoLeader)
					}
					return nil
				}
				b.start(b.worker(map[string]handler{"email": func(ctx context.Context, run *Run) (any, error) {
					if run.Attempt() > 1 {
						return "the second time", nil
					}
					test.lose(b, run)
					<-ctx.Done()
					if cause := context.Cause(ctx); !errors.Is(cause, client.ErrLeaseLost) {
						t.Errorf("the cause is %v", cause)
					}
					failing.Store(false)
					return "the first time", test.answer
				}}))
				if disposition == registry.OwnerBound {
					b.await(1)
					b.mustBeAbandoned("p", registry.WriterOwnerDrain, "me")
				} else {
					settled := b.await(2)
					if want := []Outcome{OutcomeLost, OutcomeCompleted}; !slices.Equal(outcomes(settled), want) {
						t.Errorf("settled: %+v", settled)
					}
					if output := b.mustEnd("p", registry.StateCompleted, ""); string(output.Value) != `"the second time"` {
						t.Errorf("it ended with %s", output.Value)
					}
				}
				if lease := b.lease("p"); lease != nil {
					t.Errorf("the lease was kept: %+v", lease)
				}
			})
		}
	}
}

// TestOrphanSweep_AbandonsLostWorkPromptly: while another holds the lease
// it is not, and this worker's life must not keep it running for ever.
func TestOrphanSweep_AbandonsLostWorkPromptly(t *testing.T) {
	slowtest.Mark(t)
	for _, test := range []struct {
		name     string
		interval time.Duration
		stop     bool
	}{{"by a sweep", time.Millisecond, false}, {"by the drain", time.Hour, true}} {
		t.Run(test.name, func(t *testing.T) {
			b := newWorkbench(t)
			b.register("p", registry.OwnerBound)
			var other registry.ProcessLease
			stop := b.start(b.worker(map[string]handler{"email": func(ctx context.Context, run *Run) (any, error) {
				lease := run.Lease().Lease()
				if err := b.CompleteProcessLease(t.Context(), registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: lease.LeaseToken}); err != nil {
					t.Error(err)
				}
				other = b.holdAs("other", "p")
				b.boot.pass(ttl)
				<-ctx.Done()
				return nil, ctx.Err()
			}}, WithSweepInterval(test.interval)))
			if settled := b.await(1); settled[0].Outcome != OutcomeLost {
				t.Errorf("settled: %+v", settled)
			}
			b.mustEnd("p", registry.StateRunning, "")
			if held := b.lease("p"); held == nil || held.LeaseToken != other.LeaseToken {
				t.Errorf("the other's lease was touched: %+v", held)
			}
			if err := b.CompleteProcessLease(t.Context(), registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: other.LeaseToken}); err != nil {
				t.Fatal(err)
			}
			if test.stop {
				if err := stop(); err != nil {
					t.Fatal(err)
				}
			}
			for deadline := time.Now().Add(patience); !b.get("p").Status.State.Terminal() && time.Now().Before(deadline); {
				time.Sleep(time.Millisecond)
			}
			b.mustBeAbandoned("p", registry.WriterOwnerDrain, "me")
		})
	}
}

// TestOrphanSweep_AbandonsAStartWithALostResponse: the worker may be the one that began
// it, and nobody else may ask.
func TestOrphanSweep_AbandonsAStartWithALostResponse(t *testing.T) {
	b := newWorkbench(t)
	b.register("p", registry.OwnerBound)
	starts := &lostStarts{workbench: b, lost: func() { b.boot.pass(ttl) }}
	b.start(b.workerOver(starts, map[string]handler{"email": func(context.Context, *Run) (any, error) {
		t.Error("the handler runs")
		return nil, nil
	}}))
	b.await(1)
	b.mustBeAbandoned("p", registry.WriterOwnerDrain, "me")
}

// TestOrphanSweep_KeepsAJobThatNeverStarted: for all the worker knows it may have
// begun the process, and it finds out that it did not.
func TestOrphanSweep_KeepsAJobThatNeverStarted(t *testing.T) {
	for _, test := range []struct {
		name  string
		other bool
		want  []Outcome
	}{
		{"another began it, and goes on", true, []Outcome{OutcomeLost}},
		{"nobody began it, so it is run", false, []Outcome{OutcomeLost, OutcomeCompleted}},
	} {
		t.Run(test.name, func(t *testing.T) {
			b := newWorkbench(t)
			b.register("p", registry.OwnerBound)
			starts := &lostStarts{workbench: b, never: true, lost: func() {
				if test.other {
					b.pass(ttl)
					b.startAs("other", "p")
				}
				b.boot.pass(ttl)
			}}
			// One run at a time: it would claim what the other is to have.
			b.start(b.workerOver(starts, map[string]handler{"email": answer("done", nil)}, WithConcurrency(1)))
			if settled := b.await(len(test.want)); !slices.Equal(outcomes(settled), test.want) {
				t.Errorf("settled: %+v", settled)
			}
			if !test.other {
				b.mustEnd("p", registry.StateCompleted, "")
				return
			}
			b.mustEnd("p", registry.StateRunning, "")
			if started := b.get("p").FirstStarted; started == nil || !started.Owner.SameIncarnation(identity("other")) {
				t.Errorf("the first start is %+v", started)
			}
			if lease := b.lease("p"); lease != nil {
				t.Errorf("the lease was kept: %+v", lease)
			}
		})
	}
}

// lostStarts loses the answer to the first start, and with never set the call.
type lostStarts struct {
	*workbench
	never bool
	lost  func()
}

func (l *lostStarts) RecordFirstStarted(ctx context.Context, processID string, started registry.ProcessStarted, fence *registry.Fence) (registry.ProcessRecord, error) {
	if l.lost == nil {
		return l.workbench.RecordFirstStarted(ctx, processID, started, fence)
	}
	if !l.never {
		if _, err := l.workbench.RecordFirstStarted(ctx, processID, started, fence); err != nil {
			return registry.ProcessRecord{}, err
		}
	}
	l.lost()
	l.lost = nil
	return registry.ProcessRecord{}, failure(registry.CodeOutcomeUnknown)
}
