package fsm_test

import (
	"context"
	"fmt"
	"slices"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// batchCall draws a few calls and makes one of them. Most that would be refused
// are left out, or hardly any batch were done.
func (h *harness) batchCall(t *rapid.T, id string) *call {
	var batch model.Batch
	trial := h.model.Clone()
	for range rapid.IntRange(1, 6).Draw(t, "operations") {
		if sometimes(t, "another process") {
			id = pick(t, h.ids, "process of the operation")
		}
		op := h.drawCall(t, id).op
		if model.Operation(op) != nil {
			if a := trial.Do(op); (a.Code != 0 || a.Busy) && !rarely(t, "refused") {
				continue
			}
			batch.Ops = append(batch.Ops, op)
		}
	}
	if sometimes(t, "refused last") {
		op := model.AckWake{ProcessID: "nobody", Sequence: 1}
		batch.Ops = append(batch.Ops, op)
	}
	if len(batch.Ops) == 0 {
		return h.grantCall(t, id)
	}
	return batchOf(batch.Ops...)
}

func batchOf(ops ...model.Op) *call {
	var operations []registry.Operation
	for _, op := range ops {
		operations = append(operations, model.Operation(op))
	}
	return made(model.Batch{Ops: ops}, func(ctx context.Context, r *decide.Registry) model.Answer {
		answers, err := r.Batch(ctx, operations)
		return answerOf(err, func(a *model.Answer) {
			for _, answer := range answers {
				a.Batch = append(a.Batch, model.AnswerOf(answer))
			}
		})
	})
}

// drawn is an operation with what the registry drew for it in the command.
func drawn(op model.Op, command fsm.Command) model.Op {
	switch body := command.Body.(type) {
	case *fsm.ClaimProcessLease:
		if claim, ok := op.(model.ClaimProcessLease); ok {
			claim.Token = body.LeaseToken
			return claim
		}
	case *fsm.ReclaimProcessLease:
		if reclaim, ok := op.(model.ReclaimProcessLease); ok {
			reclaim.Token = body.LeaseToken
			return reclaim
		}
	case *fsm.ClaimNextLease:
		if next, ok := op.(model.ClaimNext); ok {
			next.Tokens = body.LeaseTokens
			return next
		}
	case *fsm.BeginUpload:
		value := fsm.Value{ID: body.ID, Secret: body.Secret, Size: body.Size, SHA256: body.SHA256}
		return model.BeginUpload{ID: body.ID, Value: value.Reference()}
	case *fsm.EndExhausted:
		var seen []*registry.ProcessRecord
		for _, end := range body.Ends {
			seen = append(seen, &registry.ProcessRecord{
				ProcessRegistration: registry.ProcessRegistration{ID: end.ProcessID}, Revision: end.Revision, Runs: registry.ProcessRuns{Failures: end.Failures},
			})
		}
		return model.EndExhausted{Seen: seen}
	case *fsm.ContinueProcesses:
		if next, ok := op.(model.ContinueProcess); ok {
			next.PrefersBusy = body.Refusal != nil && body.Refusal.Code == registry.CodeBusy
			return next
		}
	case *fsm.CreateFailureJobs:
		var jobs []model.FailureJob
		for _, job := range body.Jobs {
			jobs = append(jobs, model.FailureJob{Of: job.Of, Registration: job.Register.Registration})
		}
		return model.CreateFailureJobs{Jobs: jobs}
	case *fsm.CancelChildren:
		var requests []model.AppendEvent
		for _, request := range body.Requests {
			requests = append(requests, cancelOf(request))
		}
		return model.CancelChildren{Requests: requests}
	case *fsm.PruneProcesses:
		var chosen []model.Chosen
		for _, c := range body.Processes {
			chosen = append(chosen, model.Chosen(c))
		}
		return model.PruneProcesses{Chosen: chosen, Outlived: body.Outlived, WhenFull: body.WhenFull, Spares: body.Spares}
	case *fsm.DeleteLocks:
		return model.DeleteLocks{}
	case *fsm.OpenSession:
		return model.OpenSession{ID: fmt.Sprintf("%x", body.ID)}
	case *fsm.Batch:
		if batch, ok := op.(model.Batch); ok {
			ops := make([]model.Op, len(batch.Ops))
			for i, inner := range body.Commands() {
				ops[i] = drawn(batch.Ops[i], inner)
			}
			return model.Batch{Ops: ops}
		}
	}
	if stamped, ok := op.(model.Stamped); ok {
		stamped.Op = drawn(stamped.Op, command)
		return stamped
	}
	return op
}

// mismatch tells whether a command was decided for another life than it meets.
// Those of a batch meet what the ones before them leave.
func (h *harness) mismatch(op model.Op, command fsm.Command) bool {
	state := h.model
	if stamped, ok := op.(model.Stamped); ok {
		if state.Answered(stamped.Session, stamped.Sequence) {
			return false
		}
		op = stamped.Op
	}
	if change, ok := op.(model.ChangeSchedule); ok {
		return state.Outdated(change)
	}
	batch, ok := op.(model.Batch)
	if !ok {
		return otherLife(state, command)
	}
	state = state.Clone()
	for i, inner := range command.Body.(*fsm.Batch).Commands() {
		if otherLife(state, inner) {
			return true
		}
		if a := state.Do(batch.Resolved(i)); a.Code != 0 || a.Busy {
			return false
		}
	}
	return false
}

// otherLife tells whether a command was decided on another life of its process,
// or before an event type came that it depends on.
func otherLife(state *model.State, command fsm.Command) bool {
	ofLife := func(id string) bool {
		return command.Life != nil && *command.Life != state.Life(id) && !state.Processes[id].Succeeds(*command.Life)
	}
	switch body := command.Body.(type) {
	case *fsm.AppendEvent:
		return ofLife(body.ProcessID) || body.Refusal != nil && body.Refusal.Code == registry.CodeUndeclaredEvent &&
			slices.ContainsFunc(state.EventTypes(body.ProcessID), func(t registry.ProcessEventType) bool { return t.Name == body.EventType })
	case *fsm.ContinueProcesses:
		return outdatedLife(state, body)
	case *fsm.UpdateProcess:
		types := len(state.EventTypes(body.ProcessID))
		return ofLife(body.ProcessID) || body.Declared > 0 && types > 0 && body.Declared != uint64(types)
	}
	return false
}

// leasesOf are all leases in an answer.
func leasesOf(a model.Answer) (leases []*registry.ProcessLease) {
	if a.Lease != nil {
		leases = append(leases, a.Lease)
	}
	for i := range a.Claims {
		leases = append(leases, &a.Claims[i].Lease)
	}
	for _, one := range a.Batch {
		leases = append(leases, leasesOf(one)...)
	}
	return leases
}

func describe(op model.Op) string {
	switch op := op.(type) {
	case model.Stamped:
		return fmt.Sprintf("write %d of session %s, floor %d: %s", op.Sequence, op.Session, op.Floor, describe(op.Op))
	case model.Batch:
		out := "batch"
		for _, one := range op.Ops {
			out += "\n  " + describe(one)
		}
		return out
	}
	return model.Name(op) + " " + dump(op)
}
