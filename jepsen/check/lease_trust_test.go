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
