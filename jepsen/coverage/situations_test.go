//go:build slow

package coverage

import (
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// everything meets each situation once. The leader of term 1 answers last at 30, and the next
// one serves from 100.
func everything() *history.History {
	h := new(history.History)
	write := func(client string, fromNs, toNs int64, term, revision uint64) *history.Op {
		o := &history.Op{
			Index: len(h.Ops), Client: client, Call: model.AppendEvent{}, InvokeNs: fromNs, ReturnNs: toNs,
			Outcome: history.OK, Info: registry.AnswerInfo{Term: term, Revision: revision},
		}
		h.Ops = append(h.Ops, o)
		return o
	}
	write("c1", 10, 30, 1, 2)
	write("c1/2", 11, 20, 1, 1)
	lost := write("c2", 40, 60, 0, 0)
	lost.Outcome, lost.Error = history.Unknown, "the write may or may not have happened: leadership lost while committing log"
	write("c3", 50, 110, 2, 3) // it only waited for the next leader
	h.Leaders = []history.Leader{{Node: "n2", Term: 2, AtNs: 100}, {Node: "n1", Term: 1, AtNs: 1}}
	h.Snapshots = []history.Snapshot{{Bytes: largeBytes, FromNs: 5, ToNs: 25}}
	h.FullLogs = []history.FullLog{{Node: "n1"}}
	h.Holds = []history.Hold{{Worker: "w", BeganNs: 10, HeldNs: 20, LookedNs: 50, Renewals: 1}, {Use: history.Shared}, {Use: history.AfterFailedRelease}}
	h.Holds = append(h.Holds, history.Hold{Process: "p", Token: 1, Use: history.Polled, BeganNs: 15}, history.Hold{Process: "p", Token: 2, MissingNs: 20, BeganNs: 30})
	h.Waits = []history.Wait{{Process: "p", Worker: "w", QueuedNs: 10, SteadyNs: 20, EndedNs: 50, Canceled: true}}
	h.Lives = []history.Life{{Worker: "w", PausedNs: 21, ResumedNs: 49}}
	h.Fills = []history.Fill{{FullNs: 10, FreeingNs: 50}}
	h.Attempts = []history.Attempt{
		{BeganNs: 20, ReturnNs: 30, Runs: make([]history.StepRun, 1), Return: history.Completed},
		{BeganNs: 40, ReturnNs: 60, Runs: make([]history.StepRun, 1), Return: history.Completed, Rejected: &history.Rejection{Stored: true}},
	}
	h.TreeAttempts = []history.TreeAttempt{{TreePlace: history.TreePlace{Undoes: true}, EffectsNs: []int64{1}}, {Stale: true}}
	child := history.TreeJob{TreePlace: history.TreePlace{Parent: "root"}, Cancellation: &registry.Cancellation{ByParent: true}}
	h.Trees = []history.Tree{{Pruned: true, ExpiredMs: 1, Jobs: slices.Repeat([]history.TreeJob{child}, cancelsPerEntry+1)}}
	h.Trees[0].Jobs[0].PastLives = make([]registry.PastLife, 1)
	addLimitWrites(h)
	first, duplicate := history.Keyed{Key: history.SerialKey, Number: 1}, history.Keyed{Key: history.UniqueKey, Number: 2}
	h.Attempts = append(h.Attempts, history.Attempt{Keyed: first, Token: 1, HeldNs: 20}, history.Attempt{Keyed: first, Token: 2, HeldNs: 30}, history.Attempt{Job: "unique-1"})
	h.Submissions = []history.Submission{
		{Keyed: history.Keyed{Key: history.SerialKey, Number: 2}, Job: "serial-2", ReturnNs: 10},
		{Keyed: duplicate, Job: "unique-1", InvokeNs: 10},
		{Keyed: history.Keyed{Key: history.DebounceKey, Number: 2}, Repeat: true, Job: "debounce-1", Input: 3},
	}
	h.Metering = history.Metering{
		Calls:   []history.ProviderCall{{Ended: true}, {}},
		Denials: []history.Denial{{Code: registry.FailureOutcomeUnknown}, {Code: registry.FailureBudgetExhausted}, {Code: registry.FailureBudgetExhausted}},
		Jobs:    []history.MeteredJob{{}, {Budget: &history.BudgetEnd{Initial: 1, Spent: 2}}},
	}
	for _, key := range history.StepKeys() {
		h.Metering.Readings = append(h.Metering.Readings, history.KeyReading{Key: key, Waiting: 1})
	}
	h.SDK.Reports = []history.Report{
		{Type: history.ReportExecuted, Process: "python-worker1.0", Value: "1.0"},
		{Type: history.ReportReceived, Process: "typescript-worker1.0", Value: "1.0 9 hash"},
		{Type: history.ReportChunk, Chunk: &history.Chunk{Reset: true}},
		{Type: history.ReportLateWrite},
		{Type: history.ReportRepeatedLate},
	}
	conversations := []history.ConversationJob{{Successor: "next"}, {Result: history.Conversation{Continues: 1}}}
	h.SDK.Stored = &history.Stored{Conversations: &history.Conversations{Jobs: conversations}}
	h.Failures = history.Failures{
		Generations: []history.Generation{
			{Code: history.BrokenCode}, {Code: registry.FailureTimeout}, {Code: registry.FailureLeaseExpired},
			{State: registry.StateAbandoned}, {State: registry.StateCancelled},
			{FailureOf: registry.FailureLink{ProcessID: "a", Life: 1}}, {FailureOf: registry.FailureLink{ProcessID: "a", Life: 2}},
			{FailureOf: registry.FailureLink{ProcessID: "b", Life: 3}}, {FailureOf: registry.FailureLink{ProcessID: "b", Life: 3}},
		},
		Reads:    []history.FailureRead{{}, {AfterPrune: true}, {AfterPrune: true}, {AfterExpiry: true}},
		Cancels:  []history.HandlerCancel{{}, {Confirmed: true}},
		Rejected: map[history.Repair]int{history.RepairContinue: 2, history.RepairRestart: 2, history.RepairRetry: 1},
		Delayed:  1,
	}
	return h
}

// addLimitWrites lets the job pq1 be overtaken under both of its keys, p and q. The last claim
// leaves q free for it, and passes over a job whose key r is at its rate.
func addLimitWrites(h *history.History) {
	write := func(w history.LimitWrite) {
		w.Revision, w.InvokeNs, w.ReturnNs = uint64(len(h.LimitWrites)), 100, 100 // after the fill
		h.LimitWrites = append(h.LimitWrites, w)
	}
	add := func(ids ...string) {
		for _, id := range ids {
			write(history.LimitWrite{Add: []history.KeyedJob{{ID: id, Keys: strings.Split(id[:len(id)-1], "")}}})
		}
	}
	claim := func(job string) {
		write(history.LimitWrite{Claim: &history.Claim{Wanted: 1, TTLMs: 1, Grants: []history.Grant{{Job: job, Token: 1}}}})
	}
	done := func(job string) {
		write(history.LimitWrite{Release: &history.Release{Grant: history.Grant{Job: job}, Done: true}})
	}
	for key, starts := range map[string]uint64{"p": 0, "q": 0, "r": 1} {
		write(history.LimitWrite{Change: &history.LimitChange{Target: registry.LimitTarget{Key: key}, Running: new(uint64(1)), Starts: starts}})
	}
	add("r1", "p1", "pq1", "q1", "p2")
	claim("r1")
	claim("p1")
	claim("q1")
	done("p1")
	claim("p2")
	done("q1")
	add("r2", "q2")
	write(history.LimitWrite{Claim: &history.Claim{Wanted: 1}})
}

func TestEachSituationIsCountedOnce(t *testing.T) {
	for _, c := range In(everything()) {
		if c.Times != 1 {
			t.Errorf("%s was met %d times", c.Name, c.Times)
		}
	}
	if missed := In(new(history.History)).Missed(); len(missed) != len(All()) {
		t.Errorf("an empty history missed only %v", missed)
	}
}

func TestANearMissDoesNotCount(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(*history.History)
		missed string
	}{
		{"the leader stays", func(h *history.History) { h.Leaders = h.Leaders[1:] }, "leader-fell"},
		{"only a read is in flight", func(h *history.History) { h.Ops[2].Call, h.Ops[2].Error = model.GetProcess{}, "" }, "leader-fell leader-deposed"},
		{"the write reached nobody", func(h *history.History) { h.Ops[2].Outcome, h.Ops[2].Error = history.Refused, "" }, "leader-fell leader-deposed"},
		{"the leader was killed", func(h *history.History) { h.Ops[2].Error = "connection reset" }, "leader-deposed"},
		{"no renewal was answered", func(h *history.History) { h.Holds[0].Renewals = 0 }, "lease-renewed"},
		{"the hold ended before the pause", func(h *history.History) { h.Holds[0].LookedNs = 20 }, "lease-paused"},
		{"the worker was never paused", func(h *history.History) { h.Lives[0] = history.Life{Worker: "w"} }, "lease-paused waiter-paused"},
		{"another worker was paused", func(h *history.History) { h.Lives[0].Worker = "x" }, "lease-paused waiter-paused"},
		{"the waiter had no place", func(h *history.History) { h.Waits[0].QueuedNs = 0 }, "waiter-paused wait-canceled poller-turn"},
		{"the waiter may have left before the poller's turn", func(h *history.History) { h.Waits[0].SteadyNs = 12 }, "poller-turn"},
		{"the lock was missing only before its first holder", func(h *history.History) { h.Holds[4].MissingNs = 5 }, "lock-deleted"},
		{"the attempt began below the quota", func(h *history.History) { h.Fills[0].FullNs = 25 }, "headroom-used"},
		{"the attempt had no step", func(h *history.History) { h.Attempts[0].Runs = nil }, "headroom-used"},
		{"the result was never stored", func(h *history.History) { h.Attempts[1].Rejected.Stored = false }, "result-waited"},
		{"one entry canceled all children", func(h *history.History) { h.Trees[0].Jobs[1].Cancellation = nil }, "wide-cancel"},
		{"the child of the cleanup ran no step", func(h *history.History) { h.TreeAttempts[0].EffectsNs = nil }, "cleanup-child"},
		{"the parent kept its lease", func(h *history.History) { h.TreeAttempts[1].Stale = false }, "stale-spawn"},
		{"only the root was continued", func(h *history.History) { h.Trees[0].Jobs[0].Parent = "" }, "tree-continued"},
		{"the tree was kept", func(h *history.History) { h.Trees[0].Pruned = false }, "tree-pruned"},
		{"the tree was retained", func(h *history.History) { h.Trees[0].ExpiredMs = 0 }, "tree-expired"},
		{"no claim was throttled", func(h *history.History) { h.LimitWrites = h.LimitWrites[:len(h.LimitWrites)-1] }, "rate-full reservation"},
		{"the next job came after the first attempt", func(h *history.History) { h.Submissions[0].ReturnNs = 25 }, "serial-kept"},
		{"the duplicate came before the start", func(h *history.History) { h.Submissions[1].InvokeNs = 0 }, "unique-running"},
		{"the repeat had the newest input", func(h *history.History) { h.Submissions[2].Input = 2 }, "merged-repeat"},
		{"no step waited under one key", func(h *history.History) { h.Metering.Readings[1].Waiting = 0 }, "step-waited"},
		{"every call kept its lease", func(h *history.History) { h.Metering.Calls[1].Ended = true }, "step-cut-off"},
		{"the raise was not needed", func(h *history.History) { h.Metering.Jobs[1].Budget.Spent = 1 }, "budget-raised"},
		{"no outcome was unknown", func(h *history.History) { h.Metering.Denials = h.Metering.Denials[1:] }, "once-unknown"},
		{"the same language replayed the step", func(h *history.History) { h.SDK.Reports[1].Process = "python-worker2.0" }, "sdk-handover"},
		{"the large value was only written", func(h *history.History) { h.SDK.Reports[1].Type = history.ReportReturned }, "sdk-handover sdk-large"},
		{"the chunk only added text", func(h *history.History) { h.SDK.Reports[2].Chunk.Reset = false }, "sdk-reset"},
		{"the snapshot is small", func(h *history.History) { h.Snapshots[0].Bytes-- }, "large-snapshot"},
		{"nobody wrote during the snapshot", func(h *history.History) { h.Snapshots[0].ToNs = 15 }, "large-snapshot"},
		{"another client overtook", func(h *history.History) { h.Ops[1].Client = "c11" }, "calls-at-once"},
		{"the writes arrived in order", func(h *history.History) { h.Ops[1].Info.Revision = 3 }, "calls-at-once"},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := everything()
			test.change(h)
			if missed := In(h).Missed(); !slices.Equal(missed, strings.Fields(test.missed)) {
				t.Errorf("missed %v, want %s", missed, test.missed)
			}
		})
	}
}
