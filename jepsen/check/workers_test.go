//go:build slow

package check

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const second = 1_000_000_000

// workHistory is a history of three seconds. The last of its jobs has four attempts,
// under the tokens 3 to 6, of which the second one was killed. Nothing was wrong with
// the worker named well.
func workHistory() *history.History {
	h := &history.History{}
	for at := int64(0); at < 3*second; at += second / 10 {
		h.Ops = append(h.Ops, &history.Op{
			Index: len(h.Ops), Call: model.AppendEvent{ProcessID: "p"}, InvokeNs: at, ReturnNs: at + 1, Outcome: history.OK, Info: registry.AnswerInfo{Term: 1, ClockMs: uint64(1500 + at/1e6)},
		})
	}
	h.Lives = []history.Life{{Worker: "well", BeganNs: 1, StopNs: 2 * second, EndNs: 2 * second}, {Worker: "killed", Lost: true}}
	lease := func(owner string, token uint64, code string) registry.PastLease {
		return registry.PastLease{OwnerID: owner, FencingToken: token, Code: code}
	}
	h.Jobs = []history.Job{
		{ID: "tick-0", TimeMs: 1000},
		workJob("tick-1", `{}`, 1, lease("well", 1, "")),
		workJob("tick-2", `{}`, 2, lease("well", 2, "")),
		workJob("plan", `{"acts":["step","wait for","question"]}`, 6,
			lease("well", 3, ""), lease("killed", 4, registry.FailureHolderDied), lease("well", 5, "busy"), lease("well", 6, "")),
	}
	h.Jobs[1].TimeMs, h.Jobs[2].TimeMs = 2000, 3000
	h.Jobs[1].Record.CreatedAtMs, h.Jobs[2].Record.CreatedAtMs = 2000, 3000
	for i, event := range [][2]string{{work.EventStep, `"3.0"`}, {work.EventSignal, `"signal 1"`}, {work.EventStep, `7`}, {work.EventSignal, `{"answer":"7/0"}`}} {
		h.Jobs[3].Events = append(h.Jobs[3].Events, registry.ProcessEvent{
			Sequence: uint64(i + 1), EventType: event[0], Payload: registry.JSON(fmt.Sprintf(`{"name":"n","value":%s}`, event[1])),
		})
	}
	at := func(tenths int64) int64 { return tenths * second / 10 }
	h.Attempts = []history.Attempt{
		{Job: "tick-1", Worker: "well", Token: 1, Number: 1, BeganNs: 1, HeldNs: 2, ReturnNs: 3, Return: history.Completed},
		{Job: "tick-2", Worker: "well", Token: 2, Number: 1, BeganNs: 1, HeldNs: 2, ReturnNs: 3, Return: history.Completed},
		{
			Job: "plan", Worker: "well", Token: 6, Number: 4, BeganNs: at(9), HeldNs: at(9), ReturnNs: at(10),
			Got: []string{"3.0", "signal 1", "7/0"}, Return: history.Completed,
		},
		{Job: "plan", Worker: "well", Token: 3, Number: 1, BeganNs: at(1), HeldNs: at(2), ReturnNs: at(2), Effects: []history.Effect{{Act: 0, Value: "3.0"}}, Got: []string{"3.0"}, Return: history.Waiting},
		{Job: "plan", Worker: "killed", Token: 4, Number: 2, BeganNs: at(3), HeldNs: at(4), Got: []string{"3.0", "signal 1"}, Effects: []history.Effect{{Act: 2, Value: "7"}}},
		{
			Job: "plan", Worker: "well", Token: 5, Number: 3, BeganNs: at(5), HeldNs: at(6), ReturnNs: at(6),
			Got: []string{"3.0", "signal 1"}, Effects: []history.Effect{{Act: 2, Value: "7"}}, Return: history.Failed, Code: "busy", AfterMs: 300,
		},
	}
	h.Clicks = []history.Click{{Job: "plan", Value: "7/0", Outcome: history.Unknown}, {Job: "plan", Value: "7/1", Outcome: history.Refused}}
	return h
}

// workJob is a job that has ended with the result of an attempt.
func workJob(id, plan string, token uint64, leases ...registry.PastLease) history.Job {
	output := &registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(fmt.Sprint(token))}
	return history.Job{
		ID: id,
		Record: &registry.ProcessRecord{
			ProcessRegistration: registry.ProcessRegistration{ID: id, Input: registry.ProcessInput{Metadata: registry.JSON(plan)}},
			Status:              registry.ProcessStatus{State: registry.StateCompleted, AwaitOutput: output},
			Runs:                registry.ProcessRuns{PastLeases: leases},
		},
		Events: []registry.ProcessEvent{{EventType: registry.EventCompleted, Semantics: registry.EventSemantics{Terminal: &registry.EventTerminal{State: registry.StateCompleted}}}},
	}
}

// addTicks adds jobs of the schedule, which were made at their times, but not before madeMs.
func addTicks(h *history.History, fromMs, count, madeMs int64) {
	for i := range count {
		j := workJob(fmt.Sprint("added-", i), `{}`, 1)
		j.TimeMs = fromMs + 1000*i
		j.Record.CreatedAtMs = uint64(max(j.TimeMs, madeMs))
		h.Jobs, h.Attempts = append(h.Jobs, j), append(h.Attempts, history.Attempt{Job: j.ID, Token: 1, Return: history.Completed})
	}
}

func TestWhatWorkersDidWrongIsFound(t *testing.T) {
	const first, killed, third, last = 3, 4, 5, 2
	end := func(h *history.History, state registry.ProcessState, code string) {
		h.Jobs[3].Record.Status = registry.ProcessStatus{State: state, AwaitOutput: &registry.ProcessAwaitOutput{Code: code}}
	}
	lease := func(h *history.History, i int) *registry.PastLease { return &h.Jobs[3].Record.Runs.PastLeases[i] }
	for _, test := range []struct {
		name  string
		spoil func(h *history.History)
		want  Sentence
	}{
		{"nothing is wrong", func(*history.History) {}, ""},
		{"a time has no job", func(h *history.History) { h.Jobs[2].Record = nil }, TimesHaveJobs},
		{"a clock jumped, and the latest times were made up", func(h *history.History) { addTicks(h, 500_000, 100, 600_000) }, ""},
		{"a clock jumped, and too few times were made up", func(h *history.History) { addTicks(h, 500_000, 99, 600_000) }, TimesHaveJobs},
		{"a time has no job, and many later times have", func(h *history.History) { addTicks(h, 5000, 100, 0) }, TimesHaveJobs},
		{"a time has two jobs", func(h *history.History) { addTicks(h, 3000, 1, 0) }, OneJobATime},
		{"a job came before its time", func(h *history.History) { h.Jobs[2].Record.CreatedAtMs-- }, OneJobATime},
		{"a time in a pause has a job", func(h *history.History) { h.Pauses = []history.Pause{{FromMs: 2000, SureToMs: 3000, MaybeToMs: 3100}} }, PausesHold},
		{"a pause is gone", func(h *history.History) { h.Pauses = []history.Pause{{Lost: true}} }, PausesHold},
		{"a time at the end of a pause has no job", func(h *history.History) {
			h.Jobs[2].Record, h.Pauses = nil, []history.Pause{{FromMs: 2000, SureToMs: 2900, MaybeToMs: 3100}}
		}, ""},
		{"an old release made a job beside a new worker", func(h *history.History) {
			h.Lives[0].Release, h.Lives[0].BeganNs = 1, 7*second/10
		}, NewestCounts},
		{"a job is lost", func(h *history.History) { h.Jobs = append(h.Jobs, history.Job{ID: "lost"}) }, JobsEndOnce},
		{"a job has not ended", func(h *history.History) { end(h, registry.StateRunning, ""); h.Jobs[3].Events = h.Jobs[3].Events[1:] }, JobsEndOnce},
		{"a job ended twice", func(h *history.History) { h.Jobs[3].Events = append(h.Jobs[3].Events, h.Jobs[3].Events[0]) }, JobsEndOnce},
		{"a job ended with the result of a late attempt", func(h *history.History) { h.Jobs[3].Record.Status.AwaitOutput.Value = registry.JSON("5") }, JobsEndOnce},
		{"a job failed though it may fail again", func(h *history.History) { end(h, registry.StateFailed, "busy") }, JobsEndOnce},
		{"a job failed as often as it may", func(h *history.History) {
			end(h, registry.StateFailed, "busy")
			h.Jobs[3].Record.Policy.MaxFailures = 2
			h.Jobs[3].Record.Runs.Failures, h.Jobs[3].Record.Runs.LastFailure = 2, &registry.RunFailure{Code: "busy"}
		}, ""},
		{"the last attempt ended a job as failed", func(h *history.History) {
			end(h, registry.StateFailed, "refused")
			h.Attempts[last].Return, h.Attempts[last].Code = history.Final, "refused"
		}, ""},

		{"two attempts hold the lease", func(h *history.History) { h.Attempts[first].HeldNs = h.Attempts[killed].BeganNs }, OneAttempt},
		{"a number comes again", func(h *history.History) { h.Attempts[third].Number = 2 }, AttemptsCount},
		{"an attempt comes too early", func(h *history.History) { h.Attempts[last].BeganNs -= second / 10 }, NoEarlyRetry},
		{"a job that is put off begins", func(h *history.History) {
			h.Jobs[1].Record.Input.Metadata = registry.JSON(`{"unseen":true}`)
		}, UnseenStays},

		{"a step was done again", func(h *history.History) {
			h.Attempts[third].Effects = append(h.Attempts[third].Effects, history.Effect{Act: 0, Value: "5.0"})
		}, StepsAreKept},
		{"a step was done again, since its result could not be stored", func(h *history.History) {
			h.Attempts[first].Got, h.Attempts[first].Return, h.Attempts[first].Code = nil, history.Failed, work.FailureHandler
			lease(h, 0).Code = registry.FailureLeaseExpired
			h.Attempts[killed].Effects = append(h.Attempts[killed].Effects, history.Effect{Act: 0, Value: "4.0"})
			h.Lives[0].Lost = true
		}, ""},
		{"a handler without a lease got what a later one has done", func(h *history.History) {
			h.Attempts[first].Effects = nil
			h.Attempts[killed].Effects = append(h.Attempts[killed].Effects, history.Effect{Act: 0, Value: "3.0"})
		}, ""},
		{"a question was sent again", func(h *history.History) {
			h.Attempts[killed].Return = history.Waiting
			lease(h, 1).Code = ""
		}, StepsAreKept},
		{"a later attempt got another result", func(h *history.History) { h.Attempts[last].Got[1] = "signal 2" }, StepsAreKept},
		{"a result is not in the log", func(h *history.History) { h.Jobs[3].Events[1].Payload = registry.JSON(`{}`) }, StepsAreKept},
		{"a signal was left out", func(h *history.History) { h.Jobs[3].Events[2].Payload = registry.JSON(`{"value":"signal 0"}`) }, SignalsArrive},
		{"the answer to another question came", func(h *history.History) { h.Clicks[0].Value = "6/0" }, AnswersArrive},
		{"an accepted answer did not come", func(h *history.History) { h.Clicks[1].Outcome = history.OK }, AnswersArrive},
		{"nobody answered in time", func(h *history.History) { h.Attempts[last].Got[2] = "" }, ""},

		{"a failure does not count", func(h *history.History) { lease(h, 2).Code = "" }, FailuresCount},
		{"a handler failed when its worker stopped", func(h *history.History) {
			lease(h, 2).Code = ""
			h.Lives[0].StopNs = h.Attempts[third].ReturnNs
		}, ""},
		{"a wait counts as a failure", func(h *history.History) { lease(h, 0).Code = work.FailureHandler }, FailuresCount},
		{"a worker ended by itself", func(h *history.History) { h.Lives[1].Error = "exit status 2" }, WorkersStay},
		{"a worker left a lease behind", func(h *history.History) { lease(h, 3).Code = registry.FailureLeaseExpired }, LeasesGivenBack},
		{"a cluster that was away cost a lease", func(h *history.History) {
			lease(h, 3).Code = registry.FailureLeaseExpired
			h.Faults = []history.Fault{{Name: "kill", Number: 1, Phase: history.Begin, AtNs: second}}
		}, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := workHistory()
			test.spoil(h)
			violations, _, _ := checkWorkers(newView(h, Options{}))
			expectOnly(t, violations, test.want)
		})
	}
}

// A lease that ends without a start is no attempt, so a record can have dropped a failed lease
// although it lists more leases than it counts attempts.
func TestAFailureMayHaveLeftAFullListOfLeases(t *testing.T) {
	for listed, violations := range map[int]int{registry.MaxPastLeases - 1: 1, registry.MaxPastLeases: 0} {
		job := history.Job{Record: new(registry.ProcessRecord)}
		job.Record.Runs = registry.ProcessRuns{Attempts: 2, Failures: 1, PastLeases: make([]registry.PastLease, listed)}
		var w workers
		w.checkFailureCount(&job)
		if len(w.found) != violations {
			t.Errorf("with %d listed leases: found %v, want %d violations", listed, w.found, violations)
		}
	}
}
