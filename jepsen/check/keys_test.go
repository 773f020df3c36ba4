//go:build slow

package check

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// keyHistory has two jobs under a key, and one revision per nanosecond. The first job is submitted
// at 10, has attempts at 30 and 50, and finishes at 55. The second is submitted at 60 and runs at 70.
// Unless the key is only serial, a submission at 20 is merged into the first job and repeated at 25.
func keyHistory(key history.Key) *history.History {
	h := new(history.History)
	keyed := func(number int) history.Keyed { return history.Keyed{Key: key, Number: number} }
	submit := func(at int64, number, job, input int, repeat bool) {
		h.Submissions = append(h.Submissions, history.Submission{
			Keyed: keyed(number), Repeat: repeat, InvokeNs: at, ReturnNs: at + 1, Job: keyed(job).ID(), Revision: uint64(at), Input: input,
		})
	}
	run := func(job, input int, createdAt uint64, starts ...uint64) {
		r := &registry.ProcessRecord{Life: createdAt, CreatedAtMs: createdAt, Status: registry.ProcessStatus{State: registry.StateCompleted}}
		for _, at := range starts {
			h.Attempts = append(h.Attempts, history.Attempt{Job: keyed(job).ID(), Keyed: keyed(input), Token: at, BeganNs: int64(at), HeldNs: int64(at) + 5})
			r.Runs.PastLeases = append(r.Runs.PastLeases, registry.PastLease{ClaimedAtMs: at})
			r.Runs.Attempts, r.Revision = r.Runs.Attempts+1, at+5
		}
		h.Jobs = append(h.Jobs, history.Job{ID: keyed(job).ID(), Record: r})
	}
	input := 1
	if key == history.DebounceKey {
		input = 2
	}
	submit(10, 1, 1, 1, false)
	if key != history.SerialKey {
		submit(20, 2, 1, input, false)
		submit(25, 2, 1, input, true)
	}
	submit(60, 3, 3, 3, false)
	run(1, input, 10, 30, 50)
	run(3, 3, 60, 70)
	return h
}

func TestWhatWentWrongWithAKeyIsFound(t *testing.T) {
	const serial, unique, debounce, untilStarted = history.SerialKey, history.UniqueKey, history.DebounceKey, history.UntilStartedKey
	type spoiler = func(*history.History)
	nothing := func(*history.History) {}
	overlap := func(h *history.History) { h.Attempts[1].HeldNs = 71 }
	createdAt := func(at uint64) spoiler {
		return func(h *history.History) { h.Jobs[1].Record.Life, h.Jobs[1].Record.CreatedAtMs = at, at }
	}
	mergedLate := func(h *history.History) { h.Submissions[1].InvokeNs = 31 }
	attemptOf := func(job string, number int) spoiler {
		return func(h *history.History) {
			h.Attempts = append(h.Attempts, history.Attempt{Job: job, Keyed: history.Keyed{Key: h.Submissions[0].Key, Number: number}, Token: 80, BeganNs: 80})
		}
	}
	for _, test := range []struct {
		name  string
		key   history.Key
		spoil spoiler
		want  Sentence
	}{
		{"nothing is wrong", serial, nothing, ""},
		{"attempts were reported in another order", serial, func(h *history.History) { slices.Reverse(h.Attempts) }, ""},
		{"a job ran between two attempts of the previous one", serial, func(h *history.History) { h.Attempts[2].Token = 40 }, SerialRunsInOrder},
		{"two jobs trusted their leases at once", serial, overlap, SerialRunsInOrder},
		{"a superseded attempt started late", serial, func(h *history.History) { h.Attempts[0].BeganNs, h.Attempts[0].HeldNs = 72, 0 }, ""},
		{"a job of unknown submission ran", serial, attemptOf("serial-4", 4), ""},

		{"nothing is wrong", unique, nothing, ""},
		{"two jobs trusted their leases at once", unique, overlap, UniqueIsAlone},
		{"a job was created beside an unfinished one", unique, createdAt(40), UniqueIsAlone},
		{"a duplicate named a running job", unique, mergedLate, ""},
		{"a duplicate named a finished job", unique, func(h *history.History) { h.Submissions[0].Revision = 55 }, UniqueIsAlone},
		{"a duplicate named an earlier job", unique, func(h *history.History) {
			h.Submissions = append(h.Submissions, history.Submission{Keyed: history.Keyed{Key: unique, Number: 4}, Job: "unique-1", Input: 1})
		}, UniqueIsAlone},
		{"a duplicate replaced the input", unique, func(h *history.History) { h.Attempts[0].Keyed.Number = 2 }, RunsGetTheirInput},
		{"a repeat named another job", unique, func(h *history.History) { h.Submissions[2].Job = "unique-2" }, RepeatsChangeNothing},
		{"a merged submission got a job of its own", unique, attemptOf("unique-2", 2), RepeatsChangeNothing},

		{"nothing is wrong", untilStarted, nothing, ""},
		{"a job was created during a run", untilStarted, createdAt(30), ""},
		{"a job was created before the first claim", untilStarted, createdAt(29), UniqueIsAlone},
		{"the record lacks the first claim", untilStarted, func(h *history.History) {
			createdAt(29)(h)
			runs := &h.Jobs[0].Record.Runs
			runs.PastLeases, runs.Attempts = slices.Repeat(runs.PastLeases[:1], registry.MaxPastLeases), registry.MaxPastLeases
		}, ""},
		{"a duplicate named a running job", untilStarted, mergedLate, NoSubmissionIsLost},
		{"two jobs trusted their leases at once", untilStarted, overlap, SerialRunsInOrder},

		{"nothing is wrong", debounce, nothing, ""},
		{"two jobs ran at once", debounce, overlap, ""},
		{"a job ran with an old input", debounce, func(h *history.History) { h.Attempts[0].Keyed.Number = 1 }, RunsGetTheirInput},
		{"a submission was merged into a running job", debounce, mergedLate, NoSubmissionIsLost},
		{"a job never ran", debounce, func(h *history.History) { h.Attempts = h.Attempts[:2] }, NoSubmissionIsLost},
		{"the run was cut short", debounce, func(h *history.History) { h.Attempts, h.Jobs = h.Attempts[:2], nil }, ""},
		{"a repeat restored an old input", debounce, func(h *history.History) { h.Submissions[2].Number, h.Submissions[2].Input = 1, 1 }, RepeatsChangeNothing},
		{"a submission of unknown outcome replaced the last input", debounce, func(h *history.History) { h.Attempts[2].Keyed.Number = 4 }, ""},
		{"a submission of unknown outcome replaced an earlier input", debounce, func(h *history.History) { h.Attempts[0].Keyed.Number = 4 }, RunsGetTheirInput},
	} {
		t.Run(string(test.key)+"/"+test.name, func(t *testing.T) {
			h := keyHistory(test.key)
			test.spoil(h)
			violations, _, _ := checkKeys(newView(h, Options{}))
			expectOnly(t, violations, test.want)
		})
	}
}

func TestCheckKeys_ClaimThatWasReleasedUnstarted(t *testing.T) {
	h := keyHistory(history.UntilStartedKey)
	first := h.Jobs[0].Record
	first.Runs.PastLeases[0].ClaimedAtMs = 65 // after the second job was created
	if violations, _, _ := checkKeys(newView(h, Options{})); len(violations) == 0 {
		t.Fatal("the key was free before the first claim")
	}
	first.FirstStarted = &registry.ProcessStarted{StartedAtMs: 28}
	if violations, _, _ := checkKeys(newView(h, Options{})); len(violations) > 0 {
		t.Error(violations)
	}
}
