//go:build slow

package check

import (
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// repairHistory has a job that pays, fails in two lives, and completes in the third.
func repairHistory() *history.History {
	job := workJob("plan", `{"acts":["step","call"]}`, 3)
	job.Events = append(job.Events, registry.ProcessEvent{EventType: work.EventStep, Payload: registry.JSON(`{"value":"1.0"}`)})
	job.Record.Life, job.Record.PastLives = 3, []registry.PastLife{
		{Life: 1, Code: history.ProviderDown, EndedAtMs: 10, ContinuedAtMs: 25, Bulk: 1},
		{Life: 2, Code: history.ProviderDown, EndedAtMs: 28, ContinuedAtMs: 45, Bulk: 2},
	}
	return &history.History{Work: history.Work{
		Lives: []history.Life{{}}, Jobs: []history.Job{job},
		Bulks: []registry.BulkRecord{{ID: 1, State: registry.BulkDone, BeganAtMs: 20, EndedAtMs: 30}, {ID: 2, State: registry.BulkDone, BeganAtMs: 40, EndedAtMs: 50}},
		Attempts: []history.Attempt{
			{Job: "plan", Life: 1, Token: 1, Number: 1, BeganNs: 1, Got: []string{"1.0"}, Return: history.Final, Effects: []history.Effect{{Value: "1.0"}}},
			{Job: "plan", Life: 2, Token: 2, Number: 1, BeganNs: 2, Got: []string{"1.0"}, Return: history.Final},
			{Job: "plan", Life: 3, Token: 3, Number: 1, BeganNs: 3, Got: []string{"1.0", ""}, Return: history.Completed},
		},
	}}
}

func TestARepairThatWentWrongIsFound(t *testing.T) {
	life := func(h *history.History, i int) *registry.PastLife { return &h.Jobs[0].Record.PastLives[i] }
	thirdBulk := func(beganMs, endedMs uint64) func(*history.History) {
		return func(h *history.History) {
			h.Bulks = append(h.Bulks, registry.BulkRecord{ID: 3, State: registry.BulkDone, BeganAtMs: beganMs, EndedAtMs: endedMs})
		}
	}
	for _, test := range []struct {
		name  string
		spoil func(h *history.History)
		want  Sentence
	}{
		{"nothing is wrong", func(*history.History) {}, ""},
		{"a bulk continued a job twice", func(h *history.History) { life(h, 1).Bulk = 1 }, ContinuedOnce},
		{"a bulk continued a job with another code", func(h *history.History) { life(h, 0).Code = "refused" }, ContinuedOnce},
		{"a handler ran in a life that the record lacks", func(h *history.History) { h.Attempts[1].Life = 9 }, ContinuedOnce},
		{"a later life paid again", func(h *history.History) { h.Attempts[2].Effects = []history.Effect{{Value: "3.0"}} }, StepsAreKept},
		{"a bulk left a job to a later bulk", thirdBulk(29, 35), BulksMissNone},
		{"a job failed just when a bulk began", thirdBulk(28, 35), ""},
		{"another bulk was faster", thirdBulk(29, 45), ""},
		{"a bulk never ended", func(h *history.History) { h.Bulks[1].State, h.Bulks[1].EndedAtMs = registry.BulkRunning, 0 }, BulksMissNone},
		{"the last bulk left a job failed", func(h *history.History) {
			h.Jobs[0].Record.Status = registry.ProcessStatus{State: registry.StateFailed, AwaitOutput: &registry.ProcessAwaitOutput{Code: history.ProviderDown}}
			h.Jobs[0].Record.EndedAtMs, h.Attempts[2].Return, h.Attempts[2].Code = 55, history.Final, history.ProviderDown
			thirdBulk(60, 70)(h)
		}, BulksMissNone},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := repairHistory()
			test.spoil(h)
			ofRepair, _, _ := checkRepair(newView(h, Options{}))
			ofWorkers, _, _ := checkWorkers(newView(h, Options{}))
			expectOnly(t, append(ofRepair, ofWorkers...), test.want)
		})
	}
}

func TestARunThatRepairedNothingIsNoTestOfRepair(t *testing.T) {
	for _, attempts := range []int{2, 3} {
		h := repairHistory()
		h.Attempts = h.Attempts[:attempts]
		if _, _, undecided := checkRepair(newView(h, Options{Complete: true})); (undecided == "") != (attempts == 3) {
			t.Errorf("with %d attempts: undecided is %q", attempts, undecided)
		}
	}
}
