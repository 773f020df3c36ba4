package fsm

import (
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file keeps a process and the copies that `job retry` makes of it from doing the same work twice.
// Clients and the leader look for such a rival first, but one may start before their command is applied.
// See spec A32.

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
	originalID := p.id
	if p.causeID() != "" && p.retryCopy() {
		originalID = p.causeID()
	}
	return s.retryRival(originalID, p.common.Identity.Kind) != nil
}

// retryRival returns the original or a copy of it that has the kind, and is running or has completed.
func (s *state) retryRival(originalID, kind string) (rival *process) {
	competes := func(p *process) bool { return p.common.Identity.Kind == kind && !p.unsuccessful() }
	var firstLife uint64
	if original, ok := s.processes.Get(originalID); ok {
		if competes(original) {
			return original
		}
		firstLife = original.firstLife()
	}
	prefix := originalID + rules.RetryMark
	s.processes.Ascend(prefix, func(id string, p *process) bool {
		if !strings.HasPrefix(id, prefix) {
			return false
		}
		// An older copy belongs to a pruned process with the same ID.
		if p.causeID() == originalID && p.life >= firstLife && competes(p) {
			rival = p
		}
		return rival == nil
	})
	return rival
}

func textOfRetry(f *registry.Fields) string {
	return fmt.Sprintf("the copy `%s` would duplicate the work of `%s`, which is running or has completed. To start a copy anyway, use --again", f.ProcessID, f.Detail)
}
