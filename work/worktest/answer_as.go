package worktest

import (
	"testing"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// AnswerAs lets the test's worker ask questions with [work.Prompt.Approvers], and gives every later
// answer under the full names of a person and their groups. The job's history shows the person, as
// unverified. If no name is among a question's approvers, [work.Answer] returns PermissionDenied.
//
//	worktest.AnswerAs(t, r, "oidc/corp/ann", "group/corp/finance")
//
// r is the registry that [Run] or [RunWithKills] passes to the test. Call AnswerAs before submitting
// the job, and again to answer as another person.
func AnswerAs(t *testing.T, r work.Registry, person string, groups ...string) {
	t.Helper()
	names := append([]string{person}, groups...)
	for _, name := range names {
		if err := journal.CheckApprover(name); err != nil {
			t.Fatalf("AnswerAs: %v", err)
		}
	}
	skipping, ok := logOf(r).(*skippingLog)
	if !ok {
		t.Fatal("AnswerAs needs the registry that Run or RunWithKills passes to the test")
	}
	skipping.queuingLog.(answerer).SetAnswerAs(names)
}

// answerer is the log of the in-memory registry, which keeps these methods out of its API.
type answerer interface {
	AnswerAs() []string
	SetAnswerAs(names []string)
}

// logOf returns the log of an in-memory registry without the wrapper of a crash test, or nil.
func logOf(r work.Registry) (found decide.Log) {
	if view, ok := r.(*memory.Registry); ok {
		decide.Through(view.Registry, func(log decide.Log) decide.Log {
			found = log
			return log
		})
	}
	if wrapper, ok := found.(outsider); ok {
		return wrapper.queuingLog
	}
	return found
}
