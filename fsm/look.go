package fsm

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// lookBackMs is for how long a failure needs a look.
	lookBackMs = 24 * 60 * 60 * 1000
	// repeatedFailures is after how many a process is not expected to mend itself.
	repeatedFailures = 3
)

// needsLook tells that a person has to act on a process. Spec 5.49.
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
		// A step's backoff parks the job until a time. Parked without one, the job retries nothing.
		return true
	case runs.Parked != nil || p.wait != nil:
		return false
	case runs.Failures >= repeatedFailures:
		return true
	case p.leased() || runs.NotBeforeMs > 0 || nowMs <= addClamped(p.updatedAtMs, registry.StuckAfterMs, 0):
		return false
	}
	// While workers run its kind, a process that is due only waits for its turn. It may have been
	// asleep until a moment ago, which changes no time of its record.
	of, _ := s.queue.kinds.Get(p.common.Identity.Kind)
	return !p.isDue() || (of == nil || of.running == 0) && s.heldBackBy(p) == nil
}

func failsRepeatedly(step registry.StepFailure) bool { return step.Attempts >= repeatedFailures }

// failedUnforeseen is false for an end that a program or a person has chosen.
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

// dealtWith tells that a failed process was run again as a copy, or that its cause has completed
// without it.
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
