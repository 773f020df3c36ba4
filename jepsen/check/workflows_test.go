//go:build slow

package check

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// workflowStory has a job whose second attempt replays a SQL step and takes a signal, and then these reports.
func workflowStory(more ...history.Report) history.SDK {
	reports := append([]history.Report{
		{Token: 1, Type: history.ReportCalled, Kind: "sql", Call: "pay"},
		{Token: 1, Type: history.ReportExecuted, Kind: "sql", Call: "pay", Value: "7"},
		{Token: 1, Type: history.ReportReturned, Call: "pay", Value: "7"},
		{Token: 2, Type: history.ReportCalled, Kind: "sql", Call: "pay"},
		{Token: 2, Type: history.ReportReceived, Kind: "sql", Call: "pay", Value: "7"},
		{Token: 2, Type: history.ReportReceived, Kind: "signal", Call: "go", Value: "8"},
	}, more...)
	for i := range reports {
		reports[i].Job = "a"
	}
	taken := registry.ProcessEvent{EventType: "work.step", ReplayKey: "work.outcome:go", Payload: registry.JSON(`{"name":"go","kind":"received","signal":"go","ordinal":1}`)}
	job := history.Job{ID: "a", Record: new(registry.ProcessRecord), Events: []registry.ProcessEvent{taken}}
	return history.SDK{Reports: reports, Stored: &history.Stored{Workflows: &history.Workflows{
		Generations: []history.WorkflowGeneration{{Job: job, LastToken: 3}, {Job: job, LastToken: 4}},
		Rows:        []history.WorkflowRow{{Job: "a", Call: "pay", Value: "7"}},
	}}}
}

func TestCheckWorkflows(t *testing.T) {
	spoiled := func(spoil func(*history.SDK, *history.Workflows)) history.SDK {
		story := workflowStory()
		spoil(&story, story.Stored.Workflows)
		return story
	}
	mail := history.Report{Token: 2, Type: history.ReportExecuted, Kind: "once", Call: "mail", Key: "mail"}
	for _, c := range []struct {
		name  string
		want  Sentence
		story history.SDK
	}{
		{"correct", "", workflowStory()},
		{"another call after a continue", "", workflowStory(history.Report{Token: 4, Type: history.ReportCalled, Call: "other"})},
		{"another call", ReplaysAreExact, workflowStory(history.Report{Token: 3, Type: history.ReportCalled, Call: "other"})},
		{"resumed", "", workflowStory(history.Report{Token: 3, StartToken: 2, Type: history.ReportCalled, Call: "other"})},
		{"caught up", "", workflowStory(history.Report{Token: 3, StartToken: 1, Type: history.ReportReceived, Kind: "sql", Call: "pay", Value: "7"})},
		{"resumed without catching up", ReplaysAreExact, workflowStory(history.Report{Token: 3, StartToken: 1, Type: history.ReportCalled, Call: "other"})},
		{"resumed after a continue", ReplaysAreExact, workflowStory(history.Report{Token: 4, StartToken: 2, Type: history.ReportCalled, Call: "other"})},
		{"another argument", ReplaysAreExact, spoiled(func(s *history.SDK, _ *history.Workflows) { s.Reports[3].Value = "1" })},
		{"another time", ReplaysAreExact, spoiled(func(s *history.SDK, _ *history.Workflows) { s.Reports[3].NowMs = 1 })},
		{"step without a call", ReplaysAreExact, workflowStory(mail)},
		{"diverged", ReplaysAreExact, spoiled(func(_ *history.SDK, w *history.Workflows) {
			w.Generations[0].Record.Runs.PastLeases = []registry.PastLease{{Code: "replay_diverged"}}
		})},
		{"step repeated", StepsAreKept, workflowStory(history.Report{Token: 3, Type: history.ReportExecuted, Call: "pay", Value: "9"})},
		{"once repeated", OnceRunsOnce, workflowStory(history.Report{Token: 2, Type: history.ReportCalled, Call: "mail"}, mail, mail)},
		{"row missing", RowsAreDelivered, spoiled(func(_ *history.SDK, w *history.Workflows) { w.Rows = nil })},
		{"row not delivered", RowsAreDelivered, spoiled(func(s *history.SDK, _ *history.Workflows) { s.Reports[4].Type = history.ReportGaveUp })},
		{"signal lost", TakenIsDelivered, spoiled(func(s *history.SDK, _ *history.Workflows) { s.Reports[5].Type = history.ReportGaveUp })},
		{"signal shared", TakenIsDelivered, workflowStory(history.Report{Token: 2, Type: history.ReportReceived, Kind: "signal", Call: "other", Value: "8"})},
		{"permit left", NoPermitLeaks, spoiled(func(s *history.SDK, _ *history.Workflows) { s.Stored.Permits = 1 })},
		{"unfinished", WorkflowsEnd, spoiled(func(_ *history.SDK, w *history.Workflows) { w.Unfinished = []string{"a"} })},
		{"client failed", WorkflowsEnd, workflowStory(history.Report{Type: history.ReportResult, Error: "rejected"})},
	} {
		t.Run(c.name, func(t *testing.T) {
			found := Judge(&history.History{SDK: c.story}, Options{}).Violations()
			if c.want != "" && len(found) == 0 || slices.ContainsFunc(found, func(v Violation) bool { return v.Sentence != c.want }) {
				t.Errorf("found %v, want %q", found, c.want)
			}
		})
	}
}

func TestCheckWorkflows_MissedGoalIsInconclusive(t *testing.T) {
	story := workflowStory()
	story.Stored.Workflows.Missed = []string{"worker killed"}
	if _, _, undecided := checkWorkflows(newView(&history.History{SDK: story}, Options{})); undecided == "" {
		t.Error("the run has a verdict")
	}
}
