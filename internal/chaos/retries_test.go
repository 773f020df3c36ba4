package chaos

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/probe"
)

// TestStepsThatAreRetriedInPlace covers work.Do, which can run a step several times in one attempt.
func TestStepsThatAreRetriedInPlace(t *testing.T) {
	// step reports one run of a step, and pay returns a function that pays inside it.
	step := func(s *story, name string, body func()) {
		s.tell(s.a, probe.StepBegan, 1, name)
		body()
		s.tell(s.a, probe.StepReturned, 1, name)
	}
	pay := func(s *story, name, key string) func() { return func() { s.pay(s.a, name, key) } }

	for _, c := range []struct {
		name    string
		happens func(s *story)
		fails   bool
		want    string
	}{
		{name: "with the same key", want: `note step "charge" began again in 1 of 2 jobs, and sent the same key each time`, happens: func(s *story) {
			step(s, "charge", pay(s, "charge", "k"))
			step(s, "charge", pay(s, "charge", "k"))
		}},
		{name: "with a new key", fails: true, want: `note step "charge" began again in 1 of 2 jobs, and in 1 of them with another key`, happens: func(s *story) {
			step(s, "charge", pay(s, "charge", "k"))
			step(s, "charge", pay(s, "charge", "k2"))
		}},
		{name: "inside another step", want: `note step "order/charge" began again in 1 of 2 jobs, and sent the same key each time`, happens: func(s *story) {
			step(s, "order", func() {
				step(s, "order/charge", pay(s, "charge", "k"))
				step(s, "order/charge", pay(s, "charge", "k"))
			})
		}},
		{name: "around steps that run once", want: `note step "order" began again in 1 of 2 jobs; no payment`, happens: func(s *story) {
			step(s, "order", func() { step(s, "order/charge", pay(s, "charge", "k")) })
			step(s, "order", func() { step(s, "order/fee", pay(s, "fee", "k2")) })
		}},
		{name: "beside concurrent steps", want: `note step "charge" began again in 1 of 2 jobs, and sent the same key each time`, happens: func(s *story) {
			for _, other := range []string{"fee", "tip"} {
				step(s, "charge", func() {
					s.pay(s.a, "charge", "k")
					step(s, other, pay(s, other, "key of "+other))
				})
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			round := plain(1)
			c.happens(round)
			v := verdictOf(Options{}, plain(0), round)
			if v.Failed() != c.fails {
				t.Errorf("failed is %v, want %v: %+v", v.Failed(), c.fails, v.Lines())
			}
			wantLine(t, v, c.want)
		})
	}
}
