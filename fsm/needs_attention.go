package fsm

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// lookBackMs is how long a failed process needs attention.
	lookBackMs = 24 * 60 * 60 * 1000
	// repeatedFailures is the failure count at which a process is not expected to recover unaided.
	repeatedFailures = 3
)

// needsLook reports whether a process needs an operator's attention. See spec 5.49.
func (s *state) needsLook(p *process, nowMs uint64) bool {
	if p.ended() {
		return addClamped(p.terminal.OccurredAtMs, lookBackMs, 0) > nowMs && p.failedUnforeseen() && !s.dealtWith(p)
	}
	runs := p.runs()
	switch {
	case p.exhausted():
		return true
	case p.common.Disposition == registry.ExternallyOwned:
		return false
	case slices.ContainsFunc(runs.FailingSteps, failsRepeatedly) && (runs.Parked == nil || runs.NotBeforeMs > 0):
		// A step's backoff suspends the job until a time. A job suspended without one is not
		// retrying.
		return true
	case runs.Parked != nil || p.wait != nil:
		return false
	case runs.Failures >= repeatedFailures:
		return true
	case p.leased() || runs.NotBeforeMs > 0 || nowMs <= addClamped(p.updatedAtMs, registry.StuckAfterMs, 0):
		return false
	}
	// As long as workers are running its kind, a due process is merely queued. It may have been
	// delayed until a moment ago, which no timestamp in its record shows.
	of, _ := s.queue.kinds.Get(p.common.Identity.Kind)
	return !p.isDue() || (of == nil || of.running == 0) && s.heldBackBy(p) == nil
}

func failsRepeatedly(step registry.StepFailure) bool { return step.Attempts >= repeatedFailures }

// failedUnforeseen reports whether the process failed unexpectedly, rather than by the choice of an
// application or an operator.
func (p *process) failedUnforeseen() bool {
	end := p.terminal.Semantics.Terminal
	switch output := &end.AwaitOutput; end.State {
	case registry.StateAbandoned:
		return p.abandonRequest == nil
	case registry.StateFailed:
		return p.exhausted() || rules.Unforeseen(output)
	}
	return false
}

// dealtWith reports whether a failed process has been retried as a copy, or its parent has
// completed without it.
func (s *state) dealtWith(p *process) (yes bool) {
	original := p.id
	if cause := p.provenance.CausedBy; cause != nil {
		parent, known := s.processes.Get(cause.ProcessID)
		if known && parent.succeeded() && parent.endedAtMs() >= p.endedAtMs() {
			return true
		}
		if strings.HasPrefix(p.id, cause.ProcessID+rules.RetryMark) {
			original = cause.ProcessID
		}
	}
	prefix := original + rules.RetryMark
	s.processes.Ascend(prefix, func(id string, retry *process) bool {
		if !strings.HasPrefix(id, prefix) {
			return false
		}
		cause := retry.provenance.CausedBy
		yes = retry.life > p.life && cause != nil && cause.ProcessID == original
		return !yes
	})
	return yes
}
