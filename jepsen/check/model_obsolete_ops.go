package check

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// settled reports whether an unknown operation is obsolete: it can never change the state again,
// whether or not it has taken effect. Worlds that differ only in such operations are equivalent.
func (w *world) settled(v *view, o *history.Op) bool {
	if w.lostItsLease(o.Call) {
		return true
	}
	id, ok := processOf(o.Call)
	p := w.state.Processes[id]
	if !ok || p == nil || v.mayBePruned(id) {
		// It may still take effect in another generation.
		return false
	}
	if _, registers := o.Call.(model.RegisterProcess); registers {
		return true
	}
	switch call := o.Call.(type) {
	case model.RecordFirstStarted:
		return p.FirstStarted != nil
	case model.CompleteProcess, model.ClaimProcessLease, model.ReclaimProcessLease, model.SetProcessWait:
		return p.State != registry.StateRunning
	case model.RequestProcessAbandon:
		return p.State != registry.StateRunning || p.AbandonRequest != nil
	case model.SetExternalRef:
		return p.ExternalRef != nil
	case model.AckWake:
		return p.Acked[call.Sequence]
	case model.AppendEvent:
		return call.Request.Replay != nil && slices.ContainsFunc(p.Events, func(e model.Event) bool { return e.ReplayKey == call.Request.Replay.Key })
	}
	return false
}

// lostItsLease reports whether a call requires a lease that is gone. The lease was granted before
// the call, so it cannot come back.
func (w *world) lostItsLease(call model.Op) bool {
	id, _ := processOf(call)
	p, token := w.state.Processes[id], leaseTokenOf(call)
	return token != "" && (p == nil || !p.Lease.Held || p.Lease.Token != token)
}

// leaseTokenOf returns the token of the lease that a call requires, or "".
func leaseTokenOf(call model.Op) string {
	switch call := call.(type) {
	case model.RenewProcessLease:
		return call.Lease.LeaseToken
	case model.ReleaseForRetry:
		return call.Completion.LeaseToken
	case model.Park:
		return call.Completion.LeaseToken
	case model.CompleteProcessLease:
		return call.Completion.LeaseToken
	}
	if fence := fenceOf(call); fence != nil {
		return fence.LeaseToken
	}
	return ""
}
