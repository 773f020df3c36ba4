package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// matcher is a filter that is prepared for a scan. Lists, searches and bulk operations all select
// through it, so a filter means the same to each. See spec 3.20.
type matcher struct {
	registry.ProcessListFilter
	// nowMs is the current time, or 0. The state's clock does not advance without writes.
	nowMs uint64
	// hasDefinition is nil unless the filter has a definition.
	hasDefinition func(*registry.ProcessIdentity) bool
	withoutLocks  bool
}

func newMatcher(filter registry.ProcessListFilter, nowMs uint64) *matcher {
	m := &matcher{ProcessListFilter: filter, nowMs: nowMs}
	if m.byEndTime() { // no running process could match
		m.Status = cmp.Or(m.Status, registry.StatusAny)
	}
	m.Status = cmp.Or(m.Status, registry.StatusRunning)
	if len(filter.Definition) > 0 {
		m.hasDefinition = rules.DefinitionMatcher(filter.Definition)
	}
	return m
}

func (m *matcher) byEndTime() bool { return m.EndedSinceMs > 0 || m.EndedUntilMs > 0 }

// matches builds no record, which would take most of the time of a search.
func (m *matcher) matches(s *state, p *process) bool {
	switch {
	case m.Kind != "" && m.Kind != p.common.Identity.Kind,
		m.withoutLocks && p.lock,
		!within(p.createdAtMs, m.RegisteredSinceMs, m.RegisteredUntilMs),
		m.Status == registry.StatusRunning && p.ended(),
		m.Status != registry.StatusAny && registry.ProcessState(m.Status) != p.status().State,
		m.byEndTime() && (!p.ended() || !within(p.endedAtMs(), m.EndedSinceMs, m.EndedUntilMs)),
		m.Waiting != nil && *m.Waiting != (p.wait != nil),
		!strings.HasPrefix(p.id, m.IDPrefix),
		m.Owner != "" && (!s.live(p.lease) || m.Owner != p.lease.Owner.OwnerID),
		m.CausedBy != "" && m.CausedBy != p.causeID(),
		m.Key != "" && !slices.Contains(p.givenKeys(), m.Key),
		m.Roots && !p.root(),
		m.HandlerVersion != nil && (*m.HandlerVersion != p.handlerVersion() || !p.hasVersion()),
		m.Code != "" && m.Code != p.failureCode(),
		m.Stuck && !s.stuck(p, 1, m.nowMs):
		return false
	}
	for _, label := range m.Labels {
		if !slices.Contains(p.labels, label) {
			return false
		}
	}
	return m.hasDefinition == nil || m.hasDefinition(&p.common.Identity)
}

func (p *process) givenKeys() []string {
	if k := p.keyed; k != nil {
		return rules.Keys(k.serial, k.unique, k.debounce, p.limitKeys())
	}
	return p.limitKeys()
}

func (p *process) root() bool {
	return p.causeID() == "" || p.parent != nil && p.parent.Detached || p.retryCopy()
}

// retryCopy reports whether `job retry` made p from the process that caused it.
func (p *process) retryCopy() bool { return strings.HasPrefix(p.id, p.causeID()+rules.RetryMark) }

// within reports whether a time is between two bounds, of which 0 is none.
func within(ms, since, until uint64) bool { return ms >= since && (until == 0 || ms < until) }

// failureCode is rules.FailureCode without a record.
func (p *process) failureCode() string {
	if p.ended() {
		return p.terminal.Semantics.Terminal.AwaitOutput.Code
	}
	code, _ := p.currentFailure()
	return code
}

func (p *process) currentFailure() (code string, count uint64) {
	if p.ran == nil {
		return "", 0
	}
	return rules.CurrentFailure(p.ran, p.wait != nil)
}

// failing reports whether a running process has a failure that it has not recovered from.
func (p *process) failing() bool {
	_, count := p.currentFailure()
	return count > 0
}

// stuck reports whether a process is running and makes no progress: it is failing and has failed at
// least the given number of times, it may not be retried, or it is neglected.
func (s *state) stuck(p *process, failures, nowMs uint64) bool {
	if p.ended() || p.lock {
		return false
	}
	_, count := p.currentFailure()
	return count >= failures && !p.onlyLostHolder() || p.exhausted() || s.neglected(p, max(nowMs, s.ClockMs))
}

// onlyLostHolder reports whether a process is externally owned, and is failing only because a holder of its
// lease went away. That is routine for a process that serves as a lock.
func (p *process) onlyLostHolder() bool {
	code := p.failureCode()
	return p.common.Disposition == registry.ExternallyOwned && (code == registry.FailureLeaseExpired || code == registry.FailureHolderDied) && len(p.ran.FailingSteps) == 0
}

// neglected reports whether a running process has gone unchanged for too long, without a reason.
func (s *state) neglected(p *process, nowMs uint64) bool {
	if p.leased() || p.waits() || p.queuedBehind || p.wait != nil || p.common.Disposition == registry.ExternallyOwned ||
		nowMs <= addClamped(p.updatedAtMs, registry.StuckAfterMs, 0) {
		return false
	}
	// As long as workers are running its kind, a due process is merely queued. It may have been
	// delayed until a moment ago, which no timestamp in its record shows.
	of, _ := s.queue.kinds.Get(p.common.Identity.Kind)
	return !p.isDue() || (of == nil || of.running == 0) && s.heldBackBy(p) == nil
}
