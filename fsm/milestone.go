package fsm

import "github.com/holdfast-registry/holdfast/registry"

// Milestone is the registration or the end of a process, for figures. It is no part of the state.
type Milestone struct {
	Kind string
	// State is running for a registration.
	State registry.ProcessState
	// Started tells that a process that has ended had been started: WaitedMs after its registration,
	// and RanMs before its end.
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

// startedAtMs is the first start, or the oldest lease that is known if no worker has recorded one. A
// worker's clock may be wrong, so it is never before the registration.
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
