package decide

import (
	"context"
	"crypto/rand"
	"fmt"
	"reflect"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

type namedWrite struct {
	name string
	do   func(context.Context) error
}

// writesOn prepares a process and a schedule with the given name, and returns every write on them.
func writesOn(t *testing.T, r *Registry, id string) (writes []namedWrite) {
	registration := job(id, `{}`, registry.EventSemanticsSpec{})
	mustRegister(t, r, registration)
	owner, scope := registry.LeaseOwnerIdentity{OwnerID: id, IncarnationID: "1"}, registry.SessionScope{SessionID: id}
	claim, err := r.ClaimProcessLease(t.Context(), id, owner, 60_000)
	if err != nil {
		t.Fatal(err)
	}
	lease, output := *claim.Acquired, registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}
	completion := registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: lease.LeaseToken}
	spec, key := specOf("0 3 * * *"), registry.ScheduleKey{Name: id, Kind: "k"}
	spec.Jobs[0].Registration.ID = id
	if _, err := r.SetSchedule(t.Context(), *spec); err != nil {
		t.Fatal(err)
	}
	spec.Jobs[0].Times = "0 4 * * *"

	add := func(name string, do func(context.Context) error) {
		writes = append(writes, namedWrite{name + " " + id, do})
	}
	failure := func(_ any, err error) error { return err }
	ack := operation.AckWake{ProcessID: id}
	for _, op := range []registry.Operation{
		ack,
		operation.RegisterProcess{Registration: registration},
		operation.SetExternalRef{ProcessID: id, Ref: registry.ProcessExternalRef{Backend: "b", ID: "1"}},
		operation.CompleteProcess{ProcessID: id, Output: output},
		operation.RecordFirstStarted{ProcessID: id, Started: registry.ProcessStarted{Owner: owner}},
		operation.RequestProcessAbandon{ProcessID: id, Request: registry.AbandonRequest{RequestedBy: "ann"}},
		operation.SetProcessWait{ProcessID: id, Wait: registry.WaitState{Kind: registry.WaitSignal, Name: "n", EventType: "note", Key: "k"}},
		operation.ClearProcessWait{ProcessID: id},
		operation.AppendEvent{ProcessID: id, Request: appendNote(`1`, "")},
		operation.AppendEvent{ProcessID: id, Request: appendNote(`2`, "")},
		operation.GrantHandle{Scope: scope, ProcessID: id},
		operation.RevokeHandle{Scope: scope, ProcessID: id},
		operation.TransferHandleGrants{From: scope, To: registry.SessionScope{SessionID: "to"}, ProcessIDs: []string{id}},
		operation.DeleteSessionProcessState{SessionID: id},
		operation.ClaimProcessLease{ProcessID: id, Owner: owner, TTLMs: 1000},
		operation.ReclaimProcessLease{ProcessID: id, Owner: owner, Observed: lease, Verdict: registry.VerdictDead, TTLMs: 1000},
		operation.RenewProcessLease{Lease: lease, TTLMs: 1000},
		operation.CompleteProcessLease{Completion: completion},
		operation.ReleaseForRetry{Completion: completion},
		operation.Park{Completion: completion, Parking: registry.Parking{EventTypes: []string{"note"}}},
		operation.UpdateProcess{ProcessID: id, Change: registry.ProcessUpdate{Policy: &registry.ProcessPolicy{Priority: 1}}},
	} {
		name := reflect.TypeOf(op).Name()
		add(name, func(ctx context.Context) error { return failure(op.Do(ctx, r)) })
		add("batch of "+name, func(ctx context.Context) error { return failure(r.Batch(ctx, []registry.Operation{op})) })
	}
	add("longer batch", func(ctx context.Context) error { return failure(r.Batch(ctx, []registry.Operation{ack, ack})) })
	add("ClaimNext", func(ctx context.Context) error {
		return failure(r.ClaimNext(ctx, registry.ClaimNextRequest{Owner: owner, TTLMs: 1000, Limit: 1}))
	})
	add("FinishProcesses", func(ctx context.Context) error {
		return failure(r.FinishProcesses(ctx, []registry.ProcessEnd{{ProcessID: id, Output: output, Fence: *lease.Fence()}}))
	})
	add("ContinueProcess", func(ctx context.Context) error { return failure(r.ContinueProcess(ctx, id, registry.Continuation{})) })
	add("SetSchedule", func(ctx context.Context) error { return failure(r.SetSchedule(ctx, *spec)) })
	add("PauseSchedule", func(ctx context.Context) error { return failure(r.PauseSchedule(ctx, key, "")) })
	add("RunSchedule", func(ctx context.Context) error { return failure(r.RunSchedule(ctx, key)) })
	add("RemoveSchedule", func(ctx context.Context) error { return r.RemoveSchedule(ctx, key) })
	target := registry.LimitTarget{Key: id}
	add("SetLimit", func(ctx context.Context) error {
		return r.SetLimit(ctx, target, registry.Limit{Running: new(uint64(1))})
	})
	add("RemoveLimit", func(ctx context.Context) error { return r.RemoveLimit(ctx, target) })
	add("PauseLimit", func(ctx context.Context) error { return r.PauseLimit(ctx, target, "") })
	add("ResumeLimit", func(ctx context.Context) error { return r.ResumeLimit(ctx, target) })
	add("SetRetention", func(ctx context.Context) error {
		return r.SetRetention(ctx, registry.RetentionRule{Kind: id, CompletedMs: 3_600_000})
	})
	add("RemoveRetention", func(ctx context.Context) error { return r.RemoveRetention(ctx, id) })
	add("StartBulk", func(ctx context.Context) error {
		return failure(r.StartBulk(ctx, registry.BulkSpec{Action: registry.BulkCancel, Filter: registry.ProcessListFilter{IDPrefix: id}}))
	})
	return writes
}

// TestAReusedRequestID sends each write, and then every write under the same request ID. A response
// that was cached in format 2 has no fingerprint, so a reuse may go unnoticed, but must not panic.
func TestAReusedRequestID(t *testing.T) {
	slowtest.Mark(t)
	for format, fingerprinted := range map[uint32]bool{2: false, fsm.NewestFormat: true} {
		t.Run(fmt.Sprint("cached in format ", format), func(t *testing.T) {
			for i := 0; ; i++ {
				log := newLogOfFormat(t, format)
				r := NewRegistry(log, registry.TierDurable, rand.Reader)
				writes := writesOn(t, r, "p")
				if i == len(writes) {
					return
				}
				writes = append(writes, writesOn(t, r, "q")...)
				ctx := stamped(t, mustOpen(t, r), 1)
				first := writes[i].do(ctx)
				if last := log.commands[len(log.commands)-1]; last.Session == nil {
					t.Fatalf("%s did not reach the log: %v", writes[i].name, first)
				}
				log.raiseFormat(t)
				revision := log.revision()
				for j, second := range writes {
					switch err := second.do(ctx); {
					case j == i:
						if registry.CodeOf(err) != registry.CodeOf(first) {
							t.Errorf("%s returned %v, and its retry %v", second.name, first, err)
						}
					case fingerprinted && (err == nil || registry.AsError(err).Fields.Field != "session.sequence"):
						t.Errorf("%s under the request ID of %s: %v", second.name, writes[i].name, err)
					}
				}
				if log.revision() != revision {
					t.Errorf("a write under the request ID of %s was applied", writes[i].name)
				}
			}
		})
	}
}

// TestAResponseCachedInAnOlderFormat has no fingerprint, and serves a retry that has one.
func TestAResponseCachedInAnOlderFormat(t *testing.T) {
	log := newLogOfFormat(t, 2)
	r := NewRegistry(log, registry.TierDurable, rand.Reader)
	mustRegister(t, r, job("p", `{}`, registry.EventSemanticsSpec{}))
	ctx := stamped(t, mustOpen(t, r), 1)
	ack := operation.AckWake{ProcessID: "p"}
	for range 2 {
		if _, err := r.Batch(ctx, []registry.Operation{ack}); err != nil {
			t.Fatal(err)
		}
		for _, other := range [][]registry.Operation{{ack, ack}, {operation.ClearProcessWait{ProcessID: "p"}}} {
			_, err := r.Batch(ctx, other)
			wantCode(t, err, registry.CodeInvalidArgument)
		}
		log.raiseFormat(t)
	}
}

// TestARetryThatIsBuiltAgain has a new generated ID and a new time, as when work.Submit is called
// twice under one request ID.
func TestARetryThatIsBuiltAgain(t *testing.T) {
	r, _ := newTestRegistry(t)
	ctx := stamped(t, mustOpen(t, r), 1)
	var ids [2]string
	for i := range ids {
		registration := job("external-"+rand.Text(), `{}`, registry.EventSemanticsSpec{})
		registration.NotBefore.AtMs = uint64(20_000 + i)
		record, err := r.RegisterProcess(ctx, registration)
		ids[i] = record.ID
		if err != nil {
			t.Fatal(err)
		}
	}
	if ids[0] != ids[1] {
		t.Errorf("registered %q", ids)
	}
}
