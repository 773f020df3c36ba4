package model

import "github.com/holdfast-registry/holdfast/registry"

func (p *Process) isProvisional() bool { return p.Runs.Parked != nil && p.Runs.Parked.Provisional }

// updateSuspension models the suspension of spec 5.36.
func (s *State) updateSuspension(id string, update registry.SuspensionUpdate) Answer {
	return s.withProcess(id, func(p *Process) Answer {
		current := p.Runs.Parked != nil && p.Lease.Fencing == update.FencingToken
		if current && update.Late != nil {
			p.wake()
			p.Runs.LateCall = update.Late
			s.changed(p)
		} else if current && p.isProvisional() {
			p.Runs.Parked = new(*p.Runs.Parked)
			p.Runs.Parked.Provisional = false
			s.changed(p)
		}
		return p.recordAnswer()
	})
}
