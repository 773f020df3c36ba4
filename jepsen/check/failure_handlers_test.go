//go:build slow

package check

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestCheckFailures(t *testing.T) {
	// A job fails, is handled and continued, is abandoned, and is handled again.
	job := func(id string, life uint64, state registry.ProcessState) history.Generation {
		return history.Generation{Job: id, Life: life, End: life + 5, Input: "1", State: state, Message: "why"}
	}
	handler := func(id string, life uint64, failed history.Generation) history.Generation {
		return history.Generation{Job: id, Life: life, End: life + 5, Input: "null", State: registry.StateFailed, FailureOf: failed.Link()}
	}
	first, second := job("a", 10, registry.StateFailed), job("a", 30, registry.StateAbandoned)
	story := []history.Generation{first, handler("h1", 20, first), second, handler("h2", 40, second)}
	read := history.FailureRead{Handler: story[1].Link(), Revision: 24, Found: first}
	read.Found.End = 0

	var f history.Failures
	add := func(more ...history.Generation) func() {
		return func() { f.Generations = append(f.Generations, more...) }
	}
	cancel := func(failed history.Generation, confirmed bool, generations ...history.Generation) func() {
		return func() {
			f.Cancels = []history.HandlerCancel{{Failed: failed.Link(), Confirmed: confirmed}}
			f.Generations = generations
		}
	}
	for _, c := range []struct {
		name  string
		spoil func()
		want  Sentence
	}{
		{"correct", add(), ""},
		{"no failure job", add(job("b", 50, registry.StateFailed)), OneHandlerAFailure},
		{"none for the second generation", func() { f.Generations = story[:3] }, OneHandlerAFailure},
		{"two failure jobs", add(handler("h3", 50, second)), OneHandlerAFailure},
		{"one for a cancellation", func() { f.Generations[2].State = registry.StateCancelled }, OneHandlerAFailure},
		{"one for a completion", func() { f.Generations[2].State = registry.StateCompleted }, OneHandlerAFailure},
		{"one for a failure job", add(handler("h3", 50, story[3])), OneHandlerAFailure},
		{"one for an unknown job", add(handler("h3", 50, job("b", 1, registry.StateFailed))), OneHandlerAFailure},
		{"one before the failure", func() { f.Generations[3].Life = 34 }, OneHandlerAFailure},
		{"canceled while due", cancel(second, true, story[:3]...), ""},
		{"canceled too late", cancel(second, false, story...), ""},
		{"created although canceled", cancel(second, true, story...), OneHandlerAFailure},
		{"only a later one was canceled", cancel(second, true, first, second), OneHandlerAFailure},
		{"deleted", func() { f.Reads[0].Found = history.Generation{} }, FailuresStayReadable},
		{"deleted afterward", func() { f.Reads[0] = history.FailureRead{Handler: read.Handler, Revision: 26} }, ""},
		{"another input", func() { f.Reads[0].Found.Input = "2" }, FailuresStayReadable},
		{"another error", func() { f.Reads[0].Found.Message = "" }, FailuresStayReadable},
		{"continued while due", add(job("a", 36, registry.StateCompleted)), RepairsAwaitHandlers},
		{"retried while due", add(job("a-retry-1", 36, registry.StateCompleted)), RepairsAwaitHandlers},
		{"retried while running", add(job("a-retry-1", 44, registry.StateCompleted)), RepairsAwaitHandlers},
		{"retried afterward", add(job("a-retry-1", 46, registry.StateCompleted)), ""},
		{"failure job continued", add(job("a-retry-1", 46, registry.StateCancelled), handler("h2", 60, second)), ""},
		{"failure job continued after its job", add(handler("h1", 50, first)), RepairsAwaitHandlers},
		{"left", func() { f.Left = []string{"a"} }, HandlersDrain},
	} {
		t.Run(c.name, func(t *testing.T) {
			f = history.Failures{Generations: slices.Clone(story), Reads: []history.FailureRead{read}}
			c.spoil()
			found := Judge(&history.History{Work: history.Work{Failures: f}}, Options{}).Violations()
			if c.want != "" && len(found) == 0 || slices.ContainsFunc(found, func(v Violation) bool { return v.Sentence != c.want }) {
				t.Errorf("found %v, want %q", found, c.want)
			}
		})
	}
}
