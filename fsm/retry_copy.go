package fsm

import (
	"bytes"
	"fmt"
	"iter"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file keeps a process and the copies that `job retry` makes of it from doing the same work twice.
// Clients and the leader look for such a rival first, but one may start before their command is applied.
// It also gives a copy the signals that are part of its input. See spec A32.

// fieldRetry marks the rejection of a copy. Its detail is the ID of the rival.
const fieldRetry = "retry"

// checkCopy rejects a numbered copy while its work is running or has completed. The copy that `--again`
// makes has no number.
func (s *state) checkCopy(r *registry.ProcessRegistration) *registry.Error {
	cause := r.Provenance.CausedBy
	if s.Format < 4 || cause == nil || r.Parent != nil || !rules.IsNumberedCopy(r.ID, cause.ProcessID) {
		return nil
	}
	// An application may give such an ID to a job of its own. That is no copy if it has another kind than
	// its cause, or if its cause has never failed.
	if original := s.causeOf(r); original != nil && (original.common.Identity.Kind != r.Identity.Kind || !original.everUnsuccessful()) {
		return nil
	}
	if rival := s.retryRival(cause.ProcessID, r.Identity.Kind); rival != nil {
		return refuse(registry.CodeAlreadyExists, registry.Fields{ProcessID: r.ID, Field: fieldRetry, Detail: rival.id}).Refusal
	}
	return nil
}

// everUnsuccessful reports whether the process has finished without success, in any generation.
func (p *process) everUnsuccessful() bool {
	return p.unsuccessful() || p.origin() != p.firstLife()
}

func (p *process) unsuccessful() bool { return p.ended() && !p.succeeded() }

// hasRetryRival reports whether the work of an unsuccessful process is running or has completed in its
// original or in a copy. It must find no rival that the leader's plan misses, or the leader would plan for ever.
func (s *state) hasRetryRival(p *process) bool {
	if s.Format < 4 {
		return false
	}
	return s.retryRival(p.originalID(), p.common.Identity.Kind) != nil
}

// originalID is the ID of the process that p is a copy of, or else its own.
func (p *process) originalID() string {
	if p.causeID() != "" && p.retryCopy() {
		return p.causeID()
	}
	return p.id
}

// retryRival returns the original or a copy of it that has the kind, and is running or has completed.
func (s *state) retryRival(originalID, kind string) *process {
	for p := range s.retryFamily(originalID, kind, rivalCopies) {
		if !p.unsuccessful() {
			return p
		}
	}
	return nil
}

// retryFamily iterates over the original and then a list of its copies, as far as they exist and have the kind.
func (s *state) retryFamily(originalID, kind string, list copyList) iter.Seq[*process] {
	return func(yield func(*process) bool) {
		var firstLife uint64
		if original, ok := s.processes.Get(originalID); ok {
			if original.common.Identity.Kind == kind && !yield(original) {
				return
			}
			firstLife = original.firstLife()
		}
		for p := range s.copiesIn(list, originalID) {
			// An older copy belongs to a pruned process with the same ID.
			if p.life >= firstLife && p.common.Identity.Kind == kind && !yield(p) {
				return
			}
		}
	}
}

// passSignalsToCopy gives a new copy the signals of [SignalOrRegister], which a restart keeps too: they are
// input, and their senders cannot repeat them. A copy does not name the member of its family that it was
// made from. The newest with the same input has that member's signals, and any that have arrived since.
func (s *state) passSignalsToCopy(p *process) *process {
	if s.Format < 4 || !p.keyed.staysUnique() || p.parent != nil || p.causeID() == "" || !p.retryCopy() || p.ended() {
		return p
	}
	var source *process
	input := p.Registration().Input.Metadata
	for other := range s.retryFamily(p.causeID(), p.common.Identity.Kind, newestWithInbox) {
		if source != nil && other.life < source.life {
			break
		}
		if other.inbox == nil || !other.unsuccessful() {
			continue
		}
		if other.mergeName() == p.mergeName() && bytes.Equal(other.Registration().Input.Metadata, input) {
			source = other
		}
	}
	if source == nil {
		return p
	}
	next := p.withInbox(source.inbox.afterProgress())
	for e := range source.signalsAndAnswers() {
		if source.isSubmitted(e) {
			next.carry(e)
		}
	}
	s.put(p, next)
	return next
}

// SourceOfCopy returns the first unsuccessful member of the family that a numbered copy would join, or
// nil. It is also nil if the copy exists, so that its registration stays idempotent.
func (v View) SourceOfCopy(r *registry.ProcessRegistration) *Life {
	if p, _ := v.state.registered(r); p != nil {
		return nil
	}
	for p := range v.state.retryFamily(r.Provenance.CausedBy.ProcessID, r.Identity.Kind, allCopies) {
		if p.unsuccessful() {
			return v.Life(p.id)
		}
	}
	return nil
}

// RanOnce reports whether an at-most-once step has started in a process or in a descendant.
func (v View) RanOnce(id string) bool {
	p, ok := v.state.processes.Get(id)
	return ok && p.ranOnce
}

// NewerCopyRanOnce returns a member of a process's retry family that has begun since its generation, and for
// which [View.RanOnce] is true, or "".
func (v View) NewerCopyRanOnce(id string) string {
	p, ok := v.state.processes.Get(id)
	if !ok {
		return ""
	}
	for other := range v.state.retryFamily(p.originalID(), p.common.Identity.Kind, onceStepCopies) {
		if other.ranOnce && other.life > p.life {
			return other.id
		}
	}
	return ""
}

func textOfRetry(f *registry.Fields) string {
	return fmt.Sprintf("the copy `%s` would duplicate the work of `%s`, which is running or has completed. To start a copy anyway, use --again", f.ProcessID, f.Detail)
}
