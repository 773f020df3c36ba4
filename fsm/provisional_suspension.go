package fsm

import "github.com/holdfast-registry/holdfast/registry"

// A worker that cannot prove that a handler is idle suspends its job provisionally. If a branch was
// still running and the worker dies, nothing else would ever wake the job. See spec 9.14.

// fallbackWakeMs is how long a provisional suspension lasts unless it is confirmed, in lease time.
const fallbackWakeMs = 30_000

// fallbackMs returns when a provisional suspension ends, or 0 if the process has none.
func (p *process) fallbackMs() uint64 {
	if p.stop == nil {
		return 0
	}
	return p.stop.FallbackMs
}

func (p *process) setFallback(ms uint64) {
	if ms == p.fallbackMs() {
		return
	}
	var times stopping
	if p.stop != nil {
		times = *p.stop
	}
	times.FallbackMs = ms
	p.stop = &times
	if times == (stopping{}) {
		p.stop = nil
	}
}

// updateSuspension applies a worker's report to the suspension that it names.
func (p *process) updateSuspension(update *registry.SuspensionUpdate) (changed bool) {
	runs := p.runs()
	switch {
	case runs.Parked == nil || p.fencing != update.FencingToken:
		return false
	case update.Late != nil:
		p.wakeLate(update.Late)
		return true
	case runs.Parked.Provisional:
		runs.Parked = new(*runs.Parked)
		runs.Parked.Provisional = false
		p.setRuns(runs)
		p.setFallback(0)
		return true
	}
	return false
}

// wakeLate resumes a process although none of its conditions is met. The call tells its next attempt
// that no operator has done that.
func (p *process) wakeLate(call *registry.LateCall) {
	p.wake()
	p.setLateCall(call)
}

func (p *process) setLateCall(call *registry.LateCall) {
	if runs := p.runs(); runs.LateCall != call {
		runs.LateCall = call
		p.setRuns(runs)
	}
}
