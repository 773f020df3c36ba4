package model

import "github.com/holdfast-registry/holdfast/registry"

// PruneTerminalProcesses models spec 5.31.
type PruneTerminalProcesses struct{ CutoffMs uint64 }

func (op PruneTerminalProcesses) step(s *State) Answer {
	// Outgrown children go first, and with them the compensations that their roots wait for.
	before := s.Revision
	orphans := s.prune(nil, nil, false).Pruned
	a := s.prune(s.ids(), func(p *Process) bool { return p.UpdatedAtMs < op.CutoffMs }, s.MarksLocks)
	a.Pruned.PrunedProcesses += orphans.PrunedProcesses
	a.Pruned.PrunedEvents += orphans.PrunedEvents
	s.Revision = min(s.Revision, before+1)
	return a
}

// PruneProcesses models spec A29. The implementation chooses the processes by their records.
type PruneProcesses struct {
	Chosen []Chosen
	// Outlived restricts pruning to processes whose retention period has expired.
	Outlived bool
	// WhenFull also allows the processes that their rule gives up for room.
	WhenFull bool
	// Spares leaves the jobs that are still needed.
	Spares bool
}

// Chosen is a process as it was chosen.
type Chosen struct {
	ProcessID string
	Revision  uint64
}

func (op PruneProcesses) step(s *State) Answer {
	var ids []string
	revisions := map[string]uint64{}
	for _, c := range op.Chosen {
		ids, revisions[c.ProcessID] = append(ids, c.ProcessID), c.Revision
	}
	return s.prune(ids, func(p *Process) bool {
		return p.Revision == revisions[p.Registration.ID] && (!op.Outlived || s.Outlived(p) || op.WhenFull && s.Expendable(p))
	}, op.Spares)
}

// SetRetention and RemoveRetention model spec A29.
type (
	SetRetention    struct{ Rule registry.RetentionRule }
	RemoveRetention struct{ Kind string }
)

func (op SetRetention) step(s *State) Answer {
	if op.Rule.WhenFullAfterMs == nil {
		op.Rule.WhenFullAfterMs = s.Retention[op.Rule.Kind].WhenFullAfterMs
	} else if *op.Rule.WhenFullAfterMs == 0 {
		op.Rule.WhenFullAfterMs = nil
	}
	s.Retention[op.Rule.Kind] = op.Rule
	return Answer{}
}

func (op RemoveRetention) step(s *State) Answer {
	delete(s.Retention, op.Kind)
	return Answer{}
}

// Outlived reports whether the retention rules allow a process to be deleted.
func (s *State) Outlived(p *Process) bool {
	return p.State != registry.StateRunning && !p.IsAttached() && s.periodElapsed(p) && !s.Needed(p) && !s.isHeldLock(p)
}

// Expendable reports whether the retention rules allow a process to be deleted to make room.
func (s *State) Expendable(p *Process) bool {
	afterMs := s.ruleOf(p).WhenFullAfterMs
	if afterMs == nil || p.State != registry.StateCompleted || p.IsAttached() || s.Needed(p) || s.isHeldLock(p) {
		return false
	}
	return s.ClockMs >= p.UpdatedAtMs+*afterMs && (s.Archive.ID == "" || s.Archive.has(p))
}

func (s *State) ruleOf(p *Process) registry.RetentionRule {
	if rule, own := s.Retention[p.Registration.Identity.Kind]; own {
		return rule
	}
	return s.Retention[""]
}

func (s *State) periodElapsed(p *Process) bool {
	rule := s.ruleOf(p)
	keepMs, untilArchived := rule.FailedMs, rule.FailedArchived
	if p.State == registry.StateCompleted {
		keepMs, untilArchived = rule.CompletedMs, rule.CompletedArchived
	}
	return keepMs > 0 && s.ClockMs >= p.UpdatedAtMs+keepMs || untilArchived && s.Archive.has(p)
}

// Needed reports whether a finished process is retained for the sake of another.
func (s *State) Needed(p *Process) bool {
	return s.hasWoken(p) || s.descendants(p).Running > 0 || s.retainingCause(p) != nil || s.IsReliedOn(p) || s.AwaitsHandler(p)
}

// isNeededJob reports whether a prune spares a process that it has selected. See spec 5.31.
func (s *State) isNeededJob(p *Process, selects func(*Process) bool) bool {
	return p.declared("work.step") != nil && (s.hasWoken(p) || s.retainingCause(p) != nil || s.isReliedOn(p, selects))
}

// hasWoken reports whether an unfinished process was suspended until p finished.
func (s *State) hasWoken(p *Process) bool {
	for _, other := range s.Processes {
		if other.State == registry.StateRunning && other.WokenBy == p.Registration.ID {
			return true
		}
	}
	return false
}

// retainingCause returns the cause of p if that retains it, or nil.
func (s *State) retainingCause(p *Process) *Process {
	cause := s.Processes[p.cause()]
	if cause != nil && !cause.Outgrew(p) && (cause.State == registry.StateRunning || cause.State != registry.StateCompleted && cause.FirstLife < p.FirstLife) {
		return cause
	}
	return nil
}

// wakeBy makes a process ready because the one that it waited for has finished.
func (s *State) wakeBy(p *Process, ended string) {
	p.wake()
	if s.Remembers {
		p.WokenBy = ended
	}
}

// prune deletes the given roots that have finished and need not be retained, and then whatever is
// left of deleted trees and has finished. See spec A34. With spares, the jobs that are still needed remain.
func (s *State) prune(ids []string, may func(*Process) bool, spares bool) Answer {
	var report registry.ProcessPruneReport
	remove := func(id string) {
		p := s.Processes[id]
		for key := range s.Grants {
			if key.ProcessID == id {
				delete(s.Grants, key)
			}
		}
		if s.Remembers && s.live(p.Lease) {
			s.Limits.Pruned = append(s.Limits.Pruned, p.clone())
		}
		s.releaseValues(id)
		s.Archive.retain(p)
		s.Archive.retain(p.Earlier)
		delete(s.Processes, id)
		report.PrunedProcesses++
		report.PrunedEvents += uint64(len(p.Events))
	}
	var spared []string
	take := func(id string) {
		if spares && s.isNeededJob(s.Processes[id], may) {
			spared = append(spared, id)
		} else {
			remove(id)
		}
	}
	for _, id := range ids {
		if p := s.Processes[id]; p != nil && p.State != registry.StateRunning && !p.IsAttached() && !s.AwaitsCompensation(p) && !s.AwaitsHandler(p) && !s.isHeldLock(p) && may(p) {
			take(id)
		}
	}
	for {
		for orphans := s.Orphans(); len(orphans) > 0; orphans = s.Orphans() {
			remove(orphans[0])
		}
		again := spared
		spared = nil
		for _, id := range again {
			take(id)
		}
		if len(spared) == len(again) {
			break
		}
	}
	report.SparedJobs = uint64(len(spared))
	if report.PrunedProcesses > 0 {
		s.Revision++
	}
	return Answer{Pruned: &report}
}
