//go:build slow

package chaos

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// spawn adds a child of the job j, with an ID that differs between rounds.
func (s *story) spawn(name string, state registry.ProcessState) *job {
	j := s.addJob(fmt.Sprint("search-", s.number, name), "3", state)
	j.Identity.Kind, j.Parent, j.Provenance.CausedBy = "search", &registry.ParentLink{Name: name}, &registry.CausalRef{ProcessID: "j"}
	s.byWorker[j.ID] = (write{})
	if state == registry.StateCancelled {
		j.Runs.Cancellation = &registry.Cancellation{ByParent: true}
	}
	return j
}

func TestSpawnedChildrenAreComparedByTheirNames(t *testing.T) {
	type children map[string]string // results by name; "" is a child that was canceled
	for name, c := range map[string]struct {
		round       children
		parentFails bool
		fails       bool
		want        string
	}{
		"other IDs are the same children":        {round: children{"a": "1", "b": "2"}},
		"a further child is no duplicate":        {round: children{"a": "1", "b": "2", "fallback": "1"}, want: "has 3 spawned jobs, but 2"},
		"a child that is not needed is not lost": {round: children{"a": "1"}, want: "has 1 spawned job, but 2"},
		"a child may be canceled for its parent": {round: children{"a": "1", "b": ""}, want: "it was canceled for its parent"},
		"which does not excuse the parent":       {round: children{"a": "1", "b": ""}, parentFails: true, fails: true},
		"the result of a sibling is a change":    {round: children{"a": "1", "b": "1"}, fails: true, want: "result is 1, but 2"},
	} {
		t.Run(name, func(t *testing.T) {
			baseline, round := plain(0), plain(1)
			for s, children := range map[*story]children{baseline: {"a": "1", "b": "2"}, round: c.round} {
				for name, result := range children {
					if result == "" {
						s.spawn(name, registry.StateCancelled)
						continue
					}
					child := s.spawn(name, registry.StateCompleted)
					child.Status.AwaitOutput.Value, child.Runs.Failures = registry.JSON(result), uint64(s.number)
				}
			}
			if c.parentFails {
				round.fail()
			}
			v := verdictOf(Options{StrictResults: true}, baseline, round)
			wantLine(t, v, c.want)
			if v.Failed() != c.fails {
				t.Errorf("%+v", v.Lines())
			}
		})
	}
}
