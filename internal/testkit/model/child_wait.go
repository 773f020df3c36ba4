package model

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// strangerIn returns the first process in the conditions that p has not caused, or "".
func (s *State) strangerIn(p *Process, waits []registry.ChildWait) string {
	for _, wait := range waits {
		for _, id := range wait.ProcessIDs {
			if other := s.Processes[id]; other != nil && other.cause() != p.Registration.ID {
				return id
			}
		}
	}
	return ""
}

// childState returns the state of a child for a wait of p. A deleted child counts as failed, even
// if its ID has been used again.
func (s *State) childState(p *Process, id string) registry.ProcessState {
	if child := s.Processes[id]; child != nil && child.cause() == p.Registration.ID {
		return child.State
	}
	return registry.StateFailed
}

// awaitChildren evaluates the conditions of a suspended process (spec 5.35). Only the children for
// which isNews is true can meet a condition on their own.
func (s *State) awaitChildren(p *Process, isNews func(id string) bool) {
	parking := *p.Runs.Parked
	parking.Children = nil
	for _, wait := range p.Runs.Parked.Children {
		decides := func(id string) bool {
			state := s.childState(p, id)
			return isNews(id) && state != registry.StateRunning && (wait.Any || wait.FailFast && state != registry.StateCompleted)
		}
		first := slices.IndexFunc(wait.ProcessIDs, func(id string) bool { return s.childState(p, id) == registry.StateRunning })
		if first < 0 || slices.ContainsFunc(wait.ProcessIDs, decides) {
			p.wake()
			return
		}
		wait.ProcessIDs = wait.ProcessIDs[first:]
		parking.Children = append(parking.Children, wait)
	}
	p.Runs.Parked = &parking
}
