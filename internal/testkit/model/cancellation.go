package model

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// cancel applies a cancel request after its event, within one revision. before is the revision
// without the event. See spec A28 and A34.
func (s *State) cancel(p *Process, before uint64, request registry.ProcessEventAppendRequest, byParent bool) {
	output := cancelled(request.Payload)
	if !s.HasTrees || p.State != registry.StateRunning {
		s.endIdle(p, before, output)
		return
	}
	forced := p.isForcedBy(request)
	if byParent {
		forced = s.Parent(p).wasForced()
	}
	first, cleanupMs := p.Runs.Cancellation == nil, p.cleanupMs()
	if first && !forced && cleanupMs > 0 && (p.FirstStarted != nil || p.Earlier != nil) && !s.isExhausted(p) {
		p.CleanupEndMs = s.LeaseTimeMs + cleanupMs
		p.wake()
	}
	finishes := forced || s.isIdle(p) && p.CleanupEndMs == 0
	if first && (!finishes || byParent || forced) {
		p.Runs.Cancellation = &registry.Cancellation{AtMs: s.ClockMs, Reason: firstBytes(output.Message, 256), ByParent: byParent}
		s.Revision = before
		s.changed(p)
	}
	if forced {
		p.Runs.Cancellation = new(*p.Runs.Cancellation)
		p.Runs.Cancellation.Forced = true
	}
	if finishes {
		s.Revision = before
		s.endByStore(p, output)
	}
}

// isForcedBy reports whether a cancel request is a forced one.
func (p *Process) isForcedBy(request registry.ProcessEventAppendRequest) bool {
	key := request.Replay.Key
	return strings.HasPrefix(key, "process:"+p.Registration.ID+":cancel_requested:") && strings.HasSuffix(key, ":forced")
}

// wasForced reports whether a forced request has finished p, which may be nil.
func (p *Process) wasForced() bool {
	return p != nil && p.Runs.Cancellation != nil && p.Runs.Cancellation.Forced
}

// isStopped reports whether its parent stops a process. See spec A34.
func (s *State) isStopped(p *Process) bool {
	switch parent := s.Parent(p); {
	case !p.IsAttached() || p.State != registry.StateRunning:
		return false
	case parent == nil:
		return !p.Compensates()
	case parent.State == registry.StateCancelled && p.Compensates() && !parent.wasForced():
		return false
	case parent.State != registry.StateRunning:
		return parent.EndRevision > p.origin()
	default:
		return parent.Runs.Cancellation != nil && !p.Registration.Parent.Cleanup
	}
}

// needsCancel reports whether the leader has yet to send a process a cancel request.
func (s *State) needsCancel(p *Process) bool {
	return s.isStopped(p) && (p.Runs.Cancellation == nil || s.Parent(p).wasForced())
}

// ChildrenToCancel returns the IDs of the processes that the leader has yet to cancel.
func (s *State) ChildrenToCancel() []string {
	return slices.DeleteFunc(s.ids(), func(id string) bool { return !s.needsCancel(s.Processes[id]) })
}

// StopsClaims reports whether the leader has yet to cancel a process or one above it.
func (s *State) StopsClaims(p *Process) bool {
	return p != nil && (s.needsCancel(p) || s.StopsClaims(s.Parent(p)))
}

// IsBusy reports whether a live lease, or a child that is being canceled, keeps a process from
// being continued. See spec A32.
func (s *State) IsBusy(p *Process) bool {
	for _, child := range s.Processes {
		if s.Parent(child) == p && child.State == registry.StateRunning && (s.isStopped(child) || child.Runs.Cancellation != nil) {
			return true
		}
	}
	return s.live(p.Lease)
}

// CancelChildren models the leader passing cancellations on (spec A34). The implementation chooses
// the children and the reasons. A child that needs no request any more is skipped.
type CancelChildren struct{ Requests []AppendEvent }

func (op CancelChildren) step(s *State) Answer {
	for _, request := range op.Requests {
		if p := s.Processes[request.ProcessID]; p != nil && s.needsCancel(p) {
			s.append(request, p, p.declared(request.Request.EventType), true)
		}
	}
	return Answer{}
}
