//go:build slow

package check

import (
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

func TestWorkThatAFullStateCostIsFound(t *testing.T) {
	// The first attempt ran a step of each kind and then failed. The second is yet to run any.
	fullHistory := func() *history.History {
		h := workHistory()
		h.Fills = []history.Fill{{BeganNs: second / 2, EndNs: 2 * second}}
		h.Attempts = []history.Attempt{
			{
				Job: "plan", Worker: "well", Token: 1, BeganNs: second / 10, HeldNs: second, ReturnNs: second, Return: history.Failed,
				Effects: []history.Effect{{Succeeded: true}}, Runs: []history.StepRun{{Step: "charge", Succeeded: true}},
				Rejected: &history.Rejection{Percent: 145},
			},
			{Job: "plan", Worker: "killed", Token: 2},
		}
		return h
	}
	repeat := func(h *history.History) { h.Attempts[1].Runs = []history.StepRun{{Step: "charge"}} }
	for _, test := range []struct {
		name  string
		spoil func(*history.History)
		want  Sentence
	}{
		{"nothing is wrong", func(*history.History) {}, ""},
		{"a write was rejected just above the quota", func(h *history.History) { h.Attempts[0].Rejected.Percent = 104 }, HeadroomIsUsed},
		{"the handler got the error", func(h *history.History) { h.Attempts[0].NoRoom = true }, ResultsWait},
		{"trees stalled", func(h *history.History) { h.Forest = &history.Forest{Trees: 2, Completed: 1} }, TreesDrain},
		{"a named step ran again", repeat, ResultsWait},
		{"a deprecated step ran again", func(h *history.History) { h.Attempts[1].Effects = make([]history.Effect, 1) }, ResultsWait},
		{"a failed step ran again", func(h *history.History) { repeat(h); h.Attempts[0].Runs[0].Succeeded = false }, ""},
		{"the lease was lost", func(h *history.History) { repeat(h); h.Attempts[0].HeldNs /= 2 }, ""},
		{"the worker was stopping", func(h *history.History) { repeat(h); h.Lives[0].StopNs = second / 2 }, ""},
		{"the worker was paused", func(h *history.History) { repeat(h); h.Lives[0].PausedNs, h.Lives[0].ResumedNs = second/4, second/2 }, ""},
		{"a node was killed", func(h *history.History) {
			repeat(h)
			h.Faults = []history.Fault{{Name: "kill", Number: 1, Phase: history.Begin, AtNs: second / 2}}
		}, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := fullHistory()
			test.spoil(h)
			violations, _, _ := checkQuota(newView(h, Options{}))
			expectOnly(t, violations, test.want)
		})
	}
}

func TestDispatchWithLowHeadroomIsChecked(t *testing.T) {
	// At the last claim, b1 has started, and the fresh job a2 has the next turn.
	const lastNs = 8e7
	low := []history.Fill{{RisingNs: lastNs, LowNs: lastNs, FreeingNs: second, EndNs: second}}
	unsure := []history.Fill{{RisingNs: lastNs, LowNs: second, FreeingNs: second, EndNs: second}}
	for _, test := range []struct {
		name      string
		fills     []history.Fill
		b1Expired bool
		granted   []string
		want      Sentence
	}{
		{"a started job goes first, and holds back the fresh one", low, true, []string{"b1"}, ""},
		{"a fresh job overtakes a started one", low, true, []string{"a2", "b1"}, StartedGoFirst},
		{"a started job is left waiting", low, true, nil, RoomIsUsed},
		{"a fresh job starts beside a live lease", low, false, []string{"a2"}, StartedGoFirst},
		{"a fresh job waits for a live lease", low, false, nil, ""},
		{"a fresh job waits although there is room", nil, false, nil, RoomIsUsed},
		{"a fresh job waits at an unknown size", unsure, false, nil, ""},
		{"a fresh job starts at an unknown size", unsure, false, []string{"a2"}, ""},
		{"nothing starts at an unknown size", unsure, true, nil, RoomIsUsed},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := limitHistory()
			last := &h.LimitWrites[8]
			h.Fills, last.Claim.Grants = test.fills, nil
			if test.b1Expired {
				last.LeaseTimeMs = 140
			}
			for i, job := range test.granted {
				last.Claim.Grants = append(last.Claim.Grants, history.Grant{Job: job, Token: uint64(3 + i)})
			}
			violations, _, _ := checkLimits(newView(h, Options{}))
			expectOnly(t, violations, test.want)
		})
	}
}
