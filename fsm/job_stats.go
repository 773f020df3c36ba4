package fsm

import "github.com/holdfast-registry/holdfast/registry"

// Milestone reports that a process was registered or finished, for activity statistics. It is not
// part of the state.
type Milestone struct {
	Kind string
	// State is [registry.StateRunning] for a registration.
	State registry.ProcessState
	// Started is true if a finished process had been started. WaitedMs is then the time from
	// registration to the start, and RanMs the time from the start to the finish.
	Started         bool
	WaitedMs, RanMs uint64
}

func (p *process) milestone() Milestone {
	m := Milestone{Kind: p.common.Identity.Kind, State: p.status().State}
	if startedMs, started := p.startedAtMs(); started && p.ended() {
		endedMs := max(p.endedAtMs(), p.createdAtMs) // the clock may have been set back
		startedMs = min(startedMs, endedMs)
		m.Started, m.WaitedMs, m.RanMs = true, startedMs-p.createdAtMs, endedMs-startedMs
	}
	return m
}

func (p *process) endedAtMs() uint64 {
	if p.terminal == nil {
		return 0
	}
	return p.terminal.OccurredAtMs
}

// startedAtMs returns the time of the first start or, if no worker recorded one, of the oldest
// known lease. It is clamped to the registration time because a worker's clock may be wrong.
func (p *process) startedAtMs() (ms uint64, started bool) {
	switch {
	case p.firstStarted != nil:
		ms = p.firstStarted.StartedAtMs
	case p.ran != nil && len(p.ran.PastLeases) > 0:
		ms = p.ran.PastLeases[0].ClaimedAtMs
	case p.lease != nil:
		ms = p.lease.ClaimedAtMs
	default:
		return 0, false
	}
	return max(ms, p.createdAtMs), true
}
