package model

import (
	"cmp"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// grantHandle models spec 5.4. A repeat is a change, even with an equal descriptor.
func (s *State) grantHandle(op GrantHandle) Answer {
	return s.withProcess(op.ProcessID, func(p *Process) Answer {
		key := Grant{op.Scope, op.ProcessID}
		p.Temporary = false
		s.Grants[key] = op.Descriptor
		s.Revision++
		return Answer{Grants: s.grants(func(g Grant) bool { return g == key })}
	})
}

// revokeHandle models spec 5.5.
func (s *State) revokeHandle(op RevokeHandle) Answer {
	key := Grant(op)
	if _, ok := s.Grants[key]; ok {
		delete(s.Grants, key)
		s.Revision++
	}
	return Answer{}
}

// transferHandleGrants models spec 5.6.
func (s *State) transferHandleGrants(op TransferHandleGrants) Answer {
	moved := maps.Clone(s.Grants)
	for _, id := range op.ProcessIDs {
		descriptor, ok := moved[Grant{op.From, id}]
		if !ok {
			a := refuse(registry.CodeNotGranted, id)
			a.Fields.SessionID = op.From.SessionID
			return a
		}
		delete(moved, Grant{op.From, id})
		moved[Grant{op.To, id}] = descriptor
	}
	if op.From != op.To && len(op.ProcessIDs) > 0 {
		s.Grants = moved
		s.Revision++
	}
	return Answer{}
}

// ListHandleGrants models spec 5.7, and 5.8 with Live.
type ListHandleGrants struct {
	Scope registry.SessionScope
	Live  bool
}

func (op ListHandleGrants) step(s *State) Answer {
	var a Answer
	for _, g := range s.grants(func(g Grant) bool { return g.Scope == op.Scope }) {
		if p := s.Processes[g.ProcessID]; !op.Live || p.State == registry.StateRunning {
			a.Entries = append(a.Entries, registry.ProcessHandleGrantEntry{Grant: g, Record: *p.recordAnswer().Record})
		}
	}
	return a
}

// HasHandleGrant models spec 5.9.
type HasHandleGrant struct {
	Scope     registry.SessionScope
	ProcessID string
}

func (op HasHandleGrant) step(s *State) Answer {
	_, ok := s.Grants[Grant(op)]
	return Answer{Has: ok}
}

// HandleGrantsForProcess models spec 5.10. Within a session, scope ids and frames have the same
// order.
type HandleGrantsForProcess struct{ ProcessID string }

func (op HandleGrantsForProcess) step(s *State) Answer {
	return s.withProcess(op.ProcessID, func(*Process) Answer {
		return Answer{Grants: s.grants(func(g Grant) bool { return g.ProcessID == op.ProcessID })}
	})
}

// grants returns the wanted grants by session, frame and process.
func (s *State) grants(wanted func(Grant) bool) []registry.ProcessHandleGrant {
	var keys []Grant
	for key := range s.Grants {
		if wanted(key) {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, func(a, b Grant) int {
		return cmp.Or(cmp.Compare(a.Scope.SessionID, b.Scope.SessionID),
			cmp.Compare(a.Scope.AgentFrameID, b.Scope.AgentFrameID), cmp.Compare(a.ProcessID, b.ProcessID))
	})
	var grants []registry.ProcessHandleGrant
	for _, key := range keys {
		grants = append(grants, registry.ProcessHandleGrant{
			SessionID: key.Scope.SessionID, ProcessID: key.ProcessID, Descriptor: s.Grants[key],
		})
	}
	return grants
}

// deleteSessionProcessState models spec 5.11.
func (s *State) deleteSessionProcessState(op DeleteSessionProcessState) Answer {
	report := registry.ProcessSessionDeleteReport{SessionID: op.SessionID}
	lost := map[string]bool{}
	for key := range s.Grants {
		if key.Scope.SessionID == op.SessionID {
			delete(s.Grants, key)
			lost[key.ProcessID] = true
			report.RevokedHandleCount++
		}
	}
	changed := report.RevokedHandleCount > 0
	for _, id := range s.ids() {
		p := s.Processes[id]
		if target := p.Registration.WakeTarget; target != nil && target.SessionID == op.SessionID {
			p.Registration.WakeTarget = nil
			p.UpdatedAtMs, p.Revision = s.ClockMs, s.Revision+1
			s.deriveLock(p)
			changed = true
		}
		if !lost[id] || p.State != registry.StateRunning {
			continue
		}
		if len(s.grants(func(g Grant) bool { return g.ProcessID == id })) == 0 {
			report.OrphanedProcessIDs = append(report.OrphanedProcessIDs, id)
		} else {
			report.PreservedProcessIDs = append(report.PreservedProcessIDs, id)
		}
	}
	if changed {
		s.Revision++
	}
	return Answer{Deleted: &report}
}
