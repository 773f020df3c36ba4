//go:build slow

package check

import (
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

func TestTrustThatLastsTooLongIsFound(t *testing.T) {
	first := history.Hold{Process: "p", Token: 1, BeganNs: 10, HeldNs: 50, LookedNs: 90}
	for _, test := range []struct {
		name  string
		later []history.Hold
		want  Sentence
	}{
		{"the next holder begins when trust has ended", []history.Hold{{Process: "p", Token: 2, BeganNs: 51, HeldNs: 60}}, ""},
		{"another process is held meanwhile", []history.Hold{{Process: "q", Token: 2, BeganNs: 20, HeldNs: 60}}, ""},
		{"the next holder begins too soon", []history.Hold{{Process: "p", Token: 2, BeganNs: 49, HeldNs: 60}}, TrustEndsFirst},
		{"a holder between them never trusted its lease", []history.Hold{{Process: "p", Token: 2, BeganNs: 70}, {Process: "p", Token: 3, BeganNs: 40, HeldNs: 45}}, TrustEndsFirst},
	} {
		t.Run(test.name, func(t *testing.T) {
			violations, _, _ := checkTrust(newView(&history.History{Work: history.Work{Holds: append(test.later, first)}}, Options{}))
			expectOnly(t, violations, test.want)
		})
	}
}

func TestCounter_LostUpdates(t *testing.T) {
	first := history.Hold{Token: 1, Read: 4, Wrote: 5}
	for _, test := range []struct {
		name string
		next history.Hold
		want Sentence
	}{
		{"the next holder continues", history.Hold{Token: 2, Read: 5, Wrote: 6}, ""},
		{"an unacknowledged increment came between", history.Hold{Token: 3, Read: 6, Wrote: 7}, ""},
		{"a stale holder could not write", history.Hold{Token: 2, Read: 9}, ""},
		{"another holder wrote after the read", history.Hold{Token: 2, Read: 5, Wrote: 7}, NoLostUpdate},
		{"an acknowledged increment is gone", history.Hold{Token: 2, Read: 4, Wrote: 5}, NoLostUpdate},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := &history.History{Work: history.Work{Holds: []history.Hold{test.next, first}}}
			violations, _, _ := checkCounter(newView(h, Options{Locks: true}))
			expectOnly(t, violations, test.want)
		})
	}
}

func TestCounter_NoIncrementIsInconclusive(t *testing.T) {
	if _, _, undecided := checkCounter(newView(new(history.History), Options{Locks: true})); undecided == "" {
		t.Error("a run without increments passed")
	}
}
