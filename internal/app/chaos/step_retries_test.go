//go:build slow

package chaos

import (
	"context"
	"errors"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/probe"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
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
		{name: "with the same key", want: `note step "charge" reran in 1 of 2 jobs, and sent the same key each time`, happens: func(s *story) {
			step(s, "charge", pay(s, "charge", "k"))
			step(s, "charge", pay(s, "charge", "k"))
		}},
		{name: "with a new key", fails: true, want: `note step "charge" reran in 1 of 2 jobs, and in 1 of them with a different key`, happens: func(s *story) {
			step(s, "charge", pay(s, "charge", "k"))
			step(s, "charge", pay(s, "charge", "k2"))
		}},
		{name: "inside another step", want: `note step "order/charge" reran in 1 of 2 jobs, and sent the same key each time`, happens: func(s *story) {
			step(s, "order", func() {
				step(s, "order/charge", pay(s, "charge", "k"))
				step(s, "order/charge", pay(s, "charge", "k"))
			})
		}},
		{name: "around steps that run once", want: `note step "order" reran in 1 of 2 jobs; no payment`, happens: func(s *story) {
			step(s, "order", func() { step(s, "order/charge", pay(s, "charge", "k")) })
			step(s, "order", func() { step(s, "order/fee", pay(s, "fee", "k2")) })
		}},
		{name: "beside concurrent steps", want: `note step "charge" reran in 1 of 2 jobs, and sent the same key each time`, happens: func(s *story) {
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

// TestAStepThatRunsOutOfAttempts checks jobs that a real worker has failed. In a round without other
// faults, one spoiled response explains one failed attempt.
func TestAStepThatRunsOutOfAttempts(t *testing.T) {
	unavailable := errors.New("unavailable")
	for _, c := range []struct {
		name            string
		attempts        uint64
		err             error
		inBranch, fails bool
	}{
		{name: "one attempt", attempts: 1, err: unavailable},
		{name: "one attempt in a branch", attempts: 1, err: unavailable, inBranch: true},
		{name: "more attempts than faults", attempts: 3, err: unavailable, fails: true},
		{name: "more attempts in a branch", attempts: 3, err: unavailable, inBranch: true, fails: true},
		{name: "a step that gives up early", attempts: 3, err: work.Fail("gave_up", unavailable), fails: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			worktest.Run(t, func(w *work.Worker) {
				work.Handle(w, "invoice", func(ctx context.Context, run *work.Run, _ any) (any, error) {
					charge := func(ctx context.Context) (any, error) {
						return work.Do(ctx, run, "charge", func(context.Context) (any, error) { return nil, c.err }, work.StepAttempts(c.attempts))
					}
					if c.inBranch {
						return work.Go(ctx, run, charge).Await(ctx)
					}
					return charge(ctx)
				})
			}, func(t *testing.T, r work.Registry) {
				ctx := t.Context()
				if _, err := work.Submit(ctx, r, "invoice", nil, work.ID("j")); err != nil {
					t.Fatal(err)
				}
				if _, err := work.Await[any](ctx, r, "j"); err == nil {
					t.Fatal("the job has completed")
				}
				record, recordErr := r.GetProcess(ctx, "j")
				events, eventsErr := r.EventsAfter(ctx, "j", 0, registry.PageRequest{})
				if err := errors.Join(recordErr, eventsErr); err != nil {
					t.Fatal(err)
				}
				failures := make(map[journal.Path]*journal.Entry)
				for _, event := range events.Items {
					if entry := journal.Parse(&event); entry != nil && entry.Kind == journal.KindFailure {
						failures[entry.Path] = entry
					}
				}
				round := plain(1)
				failed := &round.jobs[0]
				failed.Status, failed.Runs, failed.Policy = record.Status, record.Runs, record.Policy
				failed.adoptStepAttempts(failures)
				if v := verdictOf(Options{}, plain(0), round); v.Failed() != c.fails {
					t.Errorf("failed is %v, want %v: %+v", v.Failed(), c.fails, v.Lines())
				}
			})
		})
	}
}
