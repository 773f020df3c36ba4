//go:build slow

package check

import (
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// stepsHistory has one job. The card is declined in its first attempt, and the wallet pays after a retry
// in the second. The third fails in an outage, and the fourth completes after a continue.
func stepsHistory() *history.History {
	h := workHistory()
	h.Clicks = nil
	j := workJob("plan", `{"acts":["fallback"]}`, 5, registry.PastLease{FencingToken: 3}, registry.PastLease{FencingToken: 4}, registry.PastLease{FencingToken: 5})
	j.Record.Runs.Attempts = 3
	for _, payload := range []string{
		`{"name":"card","kind":"failure","error":{"code":"declined","message":"r1"}}`,
		`{"name":"wallet","kind":"retry","error":{"code":"flaky","message":"r2"}}`,
		`{"name":"wallet","kind":"result","value":{"run":"r3"}}`,
		`{"name":"call","kind":"result","value":{"run":"r5"}}`,
	} {
		j.Events = append(j.Events, registry.ProcessEvent{EventType: work.EventStep, Payload: registry.JSON(payload)})
	}
	h.Jobs[3] = j
	card, wallet := history.StepOutcome{Step: "card", Run: "r1", Code: "declined"}, history.StepOutcome{Step: "wallet", Run: "r3"}
	timer := history.StepOutcome{Step: "timer", Value: "1000"}
	// Workers report their attempts in any order.
	h.Attempts = append(h.Attempts[:2], history.Attempt{
		Job: "plan", Token: 3, Number: 2, Life: 1, BeganNs: 20, HeldNs: 25, Return: history.Waiting,
		Runs:     []history.StepRun{{Step: "wallet", Key: "k2", ID: "r2", Code: "flaky"}, {Step: "wallet", Key: "k2", ID: "r3"}},
		Outcomes: []history.StepOutcome{card, wallet},
	}, history.Attempt{
		Job: "plan", Token: 2, Number: 1, Life: 1, BeganNs: 10, HeldNs: 15, Return: history.Waiting,
		Runs:     []history.StepRun{{Step: "card", Key: "k1", ID: "r1", Code: "declined"}},
		Outcomes: []history.StepOutcome{card},
	}, history.Attempt{
		Job: "plan", Token: 4, Number: 3, Life: 1, BeganNs: 30, HeldNs: 35, Return: history.Final, Code: history.ProviderDown,
		Runs:     []history.StepRun{{Step: "call", Key: "k3", ID: "r4", Code: history.ProviderDown}},
		Outcomes: []history.StepOutcome{card, wallet, timer, {Step: "call", Run: "r4", Code: history.ProviderDown}},
	}, history.Attempt{
		Job: "plan", Token: 5, Number: 1, Life: 2, BeganNs: 40, HeldNs: 45, Return: history.Completed,
		Runs:     []history.StepRun{{Step: "call", Key: "k3", ID: "r5"}},
		Outcomes: []history.StepOutcome{card, wallet, timer, {Step: "call", Run: "r5"}},
	})
	return h
}

func TestNamedStepsAreChecked(t *testing.T) {
	const second, first, failed, last = 2, 3, 4, 5
	run := func(h *history.History, attempt int, step, key string) {
		h.Attempts[attempt].Runs = append(h.Attempts[attempt].Runs, history.StepRun{Step: step, Key: key, ID: "again"})
	}
	keepCause := func(h *history.History) {
		h.Attempts[last].Runs, h.Attempts[last].Outcomes[3] = nil, h.Attempts[failed].Outcomes[3]
	}
	for _, test := range []struct {
		name  string
		spoil func(h *history.History)
		want  Sentence
	}{
		{name: "nothing is wrong", spoil: func(*history.History) {}},
		{name: "a run whose result was not recorded is repeated", spoil: func(h *history.History) { run(h, first, "wallet", "k2") }},
		{name: "a handler without a lease reads a later outcome", spoil: func(h *history.History) {
			h.Attempts[first].Outcomes = append(h.Attempts[first].Outcomes, h.Attempts[last].Outcomes[3])
		}},
		{name: "a successful step runs again", spoil: func(h *history.History) { run(h, last, "wallet", "k2") }, want: StepsAreKept},
		{name: "a failed step runs again in the next attempt", spoil: func(h *history.History) { run(h, second, "card", "k1") }, want: StepsAreKept},
		{name: "a cause runs again without a continue", spoil: func(h *history.History) { run(h, failed, "call", "k3") }, want: StepsAreKept},
		{name: "a failure changes its code", spoil: func(h *history.History) { h.Attempts[last].Outcomes[0].Code = "other" }, want: StepsAreKept},
		{name: "a timer changes its time", spoil: func(h *history.History) { h.Attempts[last].Outcomes[2].Value = "2000" }, want: StepsAreKept},
		{name: "a step gets another step's result", spoil: func(h *history.History) { h.Attempts[last].Outcomes[3].Run = "r3" }, want: StepsAreKept},
		{name: "a failure is not in the journal", spoil: func(h *history.History) { h.Jobs[3].Events[1].Payload = registry.JSON(`{}`) }, want: StepsAreKept},
		{name: "a key changes in a retry", spoil: func(h *history.History) { h.Attempts[second].Runs[1].Key = "k4" }, want: KeysAreStable},
		{name: "a key changes after a continue", spoil: func(h *history.History) { h.Attempts[last].Runs[0].Key = "k4" }, want: KeysAreStable},
		{name: "two steps share a key", spoil: func(h *history.History) { h.Attempts[first].Runs[0].Key = "k2" }, want: KeysAreStable},
		{name: "two jobs share a key", spoil: func(h *history.History) { run(h, 0, "card", "k1") }, want: KeysAreStable},
		{name: "a continue keeps the cause", spoil: keepCause, want: CausesRunAgain},
		{name: "a retry counts as a job failure", spoil: func(h *history.History) { h.Jobs[3].Record.Runs.Failures = 1 }, want: FailuresCount},
		{name: "a retry fails the attempt", spoil: func(h *history.History) { h.Jobs[3].Record.Runs.PastLeases[0].Code = "flaky" }, want: FailuresCount},
		{name: "a handler is called twice under one lease", spoil: func(h *history.History) {
			h.Attempts[first].Token, h.Attempts[first].Number = 3, 2
		}, want: AttemptsCount},
		{name: "the handler fails the attempt", spoil: func(h *history.History) {
			h.Attempts[second].Return, h.Attempts[second].Code = history.Failed, "busy"
			h.Jobs[3].Record.Runs.PastLeases[0].Code, h.Jobs[3].Record.Runs.Failures = "busy", 1
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := stepsHistory()
			test.spoil(h)
			violations, _, _ := checkWorkers(newView(h, Options{}))
			expectOnly(t, violations, test.want)
		})
	}
}
