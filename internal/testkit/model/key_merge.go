package model

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// MergedID is a registration that was merged into a process. See spec A35.
type MergedID struct{ ID, Hash string }

// mergedInto returns the process that absorbed the registration with this ID, and the hash of that
// registration. The process is nil if there is none.
func (s *State) mergedInto(id string) (*Process, string) {
	for _, p := range s.Processes {
		if i := slices.IndexFunc(p.Merged, func(m MergedID) bool { return m.ID == id }); i >= 0 {
			return p, p.Merged[i].Hash
		}
	}
	return nil, ""
}

// Holder returns the process that holds the unique or debounce key of a registration, or nil.
func (s *State) Holder(r registry.ProcessRegistration) (holder *Process) {
	if r.Unique == nil && r.Debounce == nil {
		return nil
	}
	for _, p := range s.Processes {
		if shareKey(p.Registration, r) && s.holdsKey(p) && (holder == nil || p.origin() > holder.origin()) {
			holder = p
		}
	}
	return holder
}

func shareKey(a, b registry.ProcessRegistration) bool {
	return a.Identity.Kind == b.Identity.Kind &&
		(a.Unique != nil && b.Unique != nil && a.Unique.Key == b.Unique.Key || a.Debounce != nil && b.Debounce != nil && a.Debounce.Key == b.Debounce.Key)
}

func (s *State) holdsKey(p *Process) bool {
	return p.State == registry.StateRunning &&
		(p.isUniqueUntilFinished() || p.Life == p.FirstLife && !p.Leased && p.FirstStarted == nil && !s.isOutOfTime(p))
}

func (p *Process) isUniqueUntilFinished() bool {
	return p.Registration.Unique != nil && !p.Registration.Unique.UntilStarted
}

// IsDuplicate reports whether another process holds the key that the finished process p would take
// if it were continued.
func (s *State) IsDuplicate(p *Process) bool {
	return p.isUniqueUntilFinished() && s.Holder(p.Registration) != nil
}

func (s *State) merge(holder *Process, r registry.ProcessRegistration, hash string) Answer {
	if r.Debounce != nil {
		large, ok := s.adopt(holder.Registration.ID, r.LargeInput)
		if !ok {
			return refuse(registry.CodeNotFound, holder.Registration.ID)
		}
		s.releaseInput(holder)
		holder.Registration.LargeInput = large
		holder.Registration.Input, holder.Registration.Identity, holder.Registration.EnvRef = r.Input, r.Identity, r.EnvRef
		if s.MergesLabels {
			holder.Registration.Policy.Labels = r.Policy.Labels
		}
		s.debounce(holder)
		s.changed(holder)
	}
	holder.Merged = append(slices.Clip(holder.Merged), MergedID{r.ID, hash})
	s.rely(holder, r)
	return holder.recordAnswer()
}

// rely notes that a registration has returned holder.
func (s *State) rely(holder *Process, r registry.ProcessRegistration) {
	if !s.KeepsRelied || holder.Registration.ID == r.ID || r.Provenance.CausedBy == nil {
		return
	}
	if cause := s.Processes[r.Provenance.CausedBy.ProcessID]; cause != nil && cause != holder && cause.State == registry.StateRunning {
		holder.Reliers = append(slices.Clip(holder.Reliers), cause.FirstLife)
	}
}

// IsReliedOn reports whether a process is retained for one whose submission it has absorbed.
func (s *State) IsReliedOn(holder *Process) bool { return s.isReliedOn(holder, s.periodElapsed) }

// isReliedOn disregards the finished trees whose root is due for deletion.
func (s *State) isReliedOn(holder *Process, isDue func(*Process) bool) bool {
	for _, p := range s.Processes {
		if slices.Contains(holder.Reliers, p.FirstLife) && p.State != registry.StateCompleted && s.mayStillRun(p, isDue) {
			return true
		}
	}
	return false
}

func (s *State) mayStillRun(p *Process, isDue func(*Process) bool) bool {
	if p == nil || p.State == registry.StateRunning {
		return p != nil
	}
	for p != nil && p.IsAttached() {
		p = s.Parent(p)
	}
	return p != nil && (p.State == registry.StateRunning || s.descendants(p).Running > 0 || !isDue(p) || s.mayStillRun(s.retainingCause(p), isDue))
}

// debounce extends the delay of a process that has a debounce key.
func (s *State) debounce(p *Process) {
	key := p.Registration.Debounce
	if key == nil {
		return
	}
	endMs := min(s.LeaseTimeMs+key.PeriodMs, p.BeganMs+cmp.Or(key.MaxWaitMs, 10*key.PeriodMs))
	if endMs > s.LeaseTimeMs && s.ClockMs+endMs-s.LeaseTimeMs > p.Runs.NotBeforeMs {
		s.waitUntil(p, registry.Moment{AfterMs: endMs - s.LeaseTimeMs})
	}
}

// isLost reports whether the only worker that could free a key of p has gone. See spec A35.
func (s *State) isLost(p *Process) bool {
	return p.dependsOnOwner() && p.Leased && !s.live(p.Lease)
}

// dependsOnOwner reports whether p keeps a key or its failure handler waiting until it finishes, and no
// other worker may run it.
func (p *Process) dependsOnOwner() bool {
	return p.Registration.Disposition == registry.OwnerBound && p.FirstStarted != nil &&
		(p.Registration.Serial != nil || p.isUniqueUntilFinished() || p.Registration.OnFailure != "")
}
