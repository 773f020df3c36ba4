package work_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

var cancelsOverBudget work.Option = jobs.Options{CancelOverBudget: new(true)}.Apply

// spendUnestimated uses 40 tokens in each of five steps.
func (s script) spendUnestimated(ctx context.Context) error {
	for i := range 5 {
		if err := s.spend(ctx, fmt.Sprint(i), 40); err != nil {
			return err
		}
		time.Sleep(time.Second)
	}
	return nil
}

func (s *scenario) isCanceledByBudget() {
	s.Helper()
	const reason = "overdrawn the tokens budget of job `job`"
	_, err := s.await()
	if state := s.record().Status.State; state != registry.StateCancelled || !strings.Contains(fmt.Sprint(err), reason) {
		s.Fatalf("the job is %v: %v", state, err)
	}
	s.warns(reason)
}

func TestOverdraft_RaiseAndContinueResumes(t *testing.T) {
	for name, inChild := range map[string]bool{"own steps": false, "steps of a child": true} {
		t.Run(name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				if inChild && s.run.ID() == "job" {
					return work.Spawn[any](ctx, s.run, "part", "job", nil).Await(ctx)
				}
				return "done", s.spendUnestimated(ctx)
			}, func(s *scenario) {
				s.isCanceledByBudget()
				time.Sleep(time.Minute)
				s.did("0 1 2")
				s.raise(100)
				check(t, s.resume(registry.Continuation{}))
				s.completes("done")
				s.did("0 1 2 3 4")
			}, budgetOf(100), cancelsOverBudget)
		})
	}
}

func TestOverdraft_CancelsByDefaultAtTheNextCharge(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) { return "done", s.spendUnestimated(ctx) }, func(s *scenario) {
		s.isCanceledByBudget()
		s.did("0 1 2")
		s.raise(1000)
		check(t, s.resume(registry.Continuation{}))
		s.completes("done")
		s.did("0 1 2 3 4")
	}, budgetOf(50))
}

func TestOverdraft_CancelsAgainWithoutARaise(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) { return nil, s.spendUnestimated(ctx) }, func(s *scenario) {
		s.isCanceledByBudget()
		check(t, s.resume(registry.Continuation{}))
		s.isCanceledByBudget()
		s.did("0 1 2 3")
	}, budgetOf(100), cancelsOverBudget)
}

func TestOverdraft_CleanupCanStillSpend(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		err := s.spendUnestimated(ctx)
		if err := s.spend(context.WithoutCancel(ctx), "save", 5, tokens(5)); err != nil {
			return nil, err
		}
		return nil, err
	}, func(s *scenario) {
		s.isCanceledByBudget()
		s.did("0 1 2 save")
		s.spent(125)
	}, budgetOf(100), cancelsOverBudget, work.CleanupTimeout(time.Minute))
}
