package work_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func budgetOf(n uint64) work.Option { return work.Budget(work.Units{"tokens": n}) }

// spend runs a step that reports its usage, and then has its effect.
func (s script) spend(ctx context.Context, name string, used uint64, opts ...work.StepOption) error {
	_, err := work.Do(ctx, s.run, name, func(ctx context.Context) (any, error) {
		s.note(name)
		return nil, work.ReportUsage(ctx, work.Units{"tokens": used})
	}, opts...)
	return err
}

func (s *scenario) status() work.Job {
	s.Helper()
	job, err := work.Status(s.Context(), s.r, "job")
	check(s.T, err)
	return job
}

func (s *scenario) spent(want uint64) {
	s.Helper()
	budget := s.status().Budgets[0]
	if rules.AmountOf(budget.Spent, "tokens") != want || rules.AmountOf(budget.Reserved, "tokens") != 0 {
		s.Errorf("the budget is %+v, want %d spent", budget, want)
	}
}

func (s *scenario) raise(n uint64) {
	s.Helper()
	check(s.T, work.RaiseBudget(s.Context(), s.r.(registry.Permits), "job", work.Units{"tokens": n}))
}

func TestBudget_IsKeptByAContinue(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return "done", cmp.Or(s.spend(ctx, "a", 70, tokens(90)), s.nap(ctx), s.spend(ctx, "b", 40, tokens(31)))
	}, func(s *scenario) {
		s.fails(registry.FailureBudgetExhausted, "has 30 of 100 left")
		s.spent(70)
		check(t, s.resume(registry.Continuation{}))
		s.fails(registry.FailureBudgetExhausted, "has 30 of 100 left")
		s.raise(1)
		check(t, s.resume(registry.Continuation{}))
		s.completes("done")
		s.did("a b")
		s.spent(110)
		if job := s.status(); job.Usage["tokens"] != 110 || job.TreeUsage["tokens"] != 110 {
			t.Errorf("the usage is %v, and that of the tree %v", job.Usage, job.TreeUsage)
		}
	}, budgetOf(100))
}

func TestBudget_OneContinueResumesEveryBranch(t *testing.T) {
	branches := map[string]func(ctx context.Context, s script, name string) error{
		"steps": func(ctx context.Context, s script, name string) error { return s.spend(ctx, name, 30, tokens(30)) },
		"children": func(ctx context.Context, s script, name string) error {
			_, err := work.Spawn[any](ctx, s.run, name, "job", nil).Await(ctx)
			return err
		},
	}
	for name, branch := range branches {
		t.Run(name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				if s.run.ID() != "job" {
					return nil, s.spend(ctx, "a", 30, tokens(30))
				}
				var branches []*work.Future[any]
				for i := range 6 {
					branches = append(branches, work.Go(ctx, s.run, func(ctx context.Context) (any, error) { return nil, branch(ctx, s, fmt.Sprint(i)) }))
				}
				var first error
				for _, branch := range branches {
					_, err := branch.Await(ctx)
					first = cmp.Or(first, err)
				}
				return "done", first
			}, func(s *scenario) {
				s.fails(registry.FailureBudgetExhausted, "has 10 of 100 left")
				s.raise(80)
				check(t, s.resume(registry.Continuation{}))
				s.completes("done")
				s.spent(180)
			}, budgetOf(100))
		})
	}
}

func TestBudget_AStepThatWaitedIsNoReactionToADenial(t *testing.T) {
	costsNothing := func(ctx context.Context) (any, error) {
		time.Sleep(time.Minute)
		return nil, work.ReportUsage(ctx, work.Units{"tokens": 0})
	}
	play(t, func(ctx context.Context, s script) (any, error) {
		slow := work.Go(ctx, s.run, func(ctx context.Context) (any, error) { return work.Do(ctx, s.run, "slow", costsNothing, tokens(60)) })
		waiting := work.Go(ctx, s.run, func(ctx context.Context) (any, error) { return nil, s.spend(ctx, "waiting", 0, tokens(60)) })
		denied := s.spend(ctx, "large", 200, tokens(200))
		_, err := work.All(ctx, slow, waiting)
		return "done", cmp.Or(err, denied)
	}, func(s *scenario) {
		s.fails(registry.FailureBudgetExhausted, "large")
		s.raise(200)
		check(t, s.resume(registry.Continuation{}))
		s.completes("done")
	}, budgetOf(100))
}

func TestBudget_AContinueKeepsADenialThatTheHandlerActedOn(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.spend(ctx, "large", 200, tokens(200)) == nil {
			return "large", nil
		}
		return "small", cmp.Or(s.spend(ctx, "small", 80, tokens(80)), s.spend(ctx, "last", 80, tokens(80)))
	}, func(s *scenario) {
		s.fails(registry.FailureBudgetExhausted, "has 20 of 100 left")
		s.raise(1000)
		check(t, s.resume(registry.Continuation{}))
		s.completes("small")
		s.did("small last")
	}, budgetOf(100))
}

// Covers G21.
func TestBudget_ChargesEveryAttemptAndNeverRejectsAStepWithoutAnEstimate(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		code := codeOf(s.do(ctx, "flaky", errors.New("503"), tokens(40)))
		return code, s.spend(ctx, "unestimated", 500, underAPI)
	}, func(s *scenario) {
		s.completes(registry.FailureBudgetExhausted)
		s.did("flaky flaky unestimated")
		s.spent(580)
	}, budgetOf(100))
}

func TestWaitForBudget_SuspendsTheJobUntilARaise(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return "done", s.spend(ctx, "a", 5, tokens(11))
	}, func(s *scenario) {
		time.Sleep(time.Hour)
		job := s.status()
		if !job.Budgets[0].Exhausted || fmt.Sprint(job.View.Waits) != "[{budget job 0 0}]" || job.Runs.Attempts > 2 {
			t.Errorf("the budget is %+v, and the job waits for %v after %d attempts", job.Budgets, job.View.Waits, job.Runs.Attempts)
		}
		s.raise(1)
		s.completes("done")
		s.spent(5)
	}, budgetOf(10), work.WaitForBudget())
}

func TestBudget_AStepWaitsForTheReservationsOfOthers(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Map(ctx, s.run, "all", make([]int, 5), 5, func(ctx context.Context, _ int) (any, error) {
			return work.Do(ctx, s.run, "a", func(ctx context.Context) (any, error) {
				time.Sleep(10 * time.Second)
				return nil, work.ReportUsage(ctx, work.Units{"tokens": 10})
			}, tokens(60))
		})
		return "done", err
	}, func(s *scenario) {
		s.completes("done")
		s.spent(50)
	}, budgetOf(100))
}

func TestBudget_IsSharedWithDescendants(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.run.ID() != "job" {
			return nil, cmp.Or(s.spend(ctx, "a", 30, tokens(30)), s.spend(ctx, "b", 30, tokens(30)))
		}
		_, small := work.Spawn[any](ctx, s.run, "small", "job", nil, budgetOf(40)).Await(ctx)
		_, detached := work.Spawn[any](ctx, s.run, "detached", "job", nil, work.Detached()).Await(ctx)
		_, last := work.Spawn[any](ctx, s.run, "last", "job", nil, budgetOf(1000)).Await(ctx)
		return []string{codeOf(small), codeOf(detached), codeOf(last)}, nil
	}, func(s *scenario) {
		s.completes("[budget_exhausted <nil> budget_exhausted]")
		s.spent(90)
		if job := s.status(); job.Usage != nil || job.TreeUsage["tokens"] != 30 {
			t.Errorf("the usage is %v, and that of the attached tree %v", job.Usage, job.TreeUsage)
		}
	}, budgetOf(100))
}

func TestBudget_TheCopyOfAChildKeepsEveryUnit(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.run.ID() != "job" {
			return nil, nil
		}
		child := work.Spawn[any](ctx, s.run, "child", "job", nil, work.Budget(work.Units{"calls": 9, "tokens": 500}))
		return child.Await(ctx)
	}, func(s *scenario) {
		s.completes("<nil>")
		children, err := s.r.ListProcesses(s.Context(), registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: "job"}, registry.PageRequest{})
		check(t, err)
		child := children.Items[0]
		retry := child.ProcessRegistration
		retry.ID, retry.Parent = child.ID+rules.RetryMark+"1", nil
		retry.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: child.ID}
		_, err = s.r.RegisterProcess(s.Context(), retry)
		check(t, err)
		copied, err := s.r.GetProcess(s.Context(), retry.ID)
		check(t, err)
		if got := fmt.Sprint(copied.Budgets[0].Total); got != "[{calls 9} {tokens 100}]" {
			t.Errorf("the budget of the copy is %s", got)
		}
	}, budgetOf(100))
}

func TestBudget_ACleanupOverdraws(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		err := cmp.Or(s.spend(ctx, "charge", 10, tokens(10)), s.listen(ctx, "never"))
		return nil, cmp.Or(s.spend(context.WithoutCancel(ctx), "refund", 50, tokens(50)), err)
	}, func(s *scenario) {
		s.suspends()
		check(t, work.Cancel(s.Context(), s.r, "job", "no longer needed"))
		time.Sleep(time.Minute)
		s.did("charge refund")
		s.spent(60)
	}, budgetOf(10), work.CleanupTimeout(time.Hour))
}

func TestReportUsage_CountsBeforeASuspension(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return work.Do(ctx, s.run, "call", func(ctx context.Context) (string, error) {
			err := work.ReportUsage(ctx, work.Units{"tokens": 3})
			if s.note("call") == 1 {
				return "", cmp.Or(err, work.Snooze(time.Minute))
			}
			return "done", err
		}, tokens(40))
	}, func(s *scenario) {
		s.suspends()
		s.spent(3)
		s.completes("done")
		s.spent(6)
	}, budgetOf(100))
}

func TestReportUsage_CountsTheValidUnits(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return work.Do(ctx, s.run, "a", func(ctx context.Context) (any, error) {
			return nil, work.ReportUsage(ctx, work.Units{"1st": 1, "cost": registry.MaxAmount + 1, "tokens": 3})
		})
	}, func(s *scenario) {
		s.fails(work.FailureInvalidStep, `the unit "1st"`)
		s.spent(3)
	}, budgetOf(100))
}

func TestReportUsage_NeedsAStep(t *testing.T) {
	play(t, func(ctx context.Context, _ script) (any, error) {
		return nil, work.ReportUsage(ctx, work.Units{"tokens": 1})
	}, func(s *scenario) { s.fails(work.FailureInvalidStep, "needs the context") })
}

func TestReportUsage_CorrectsAUnitRate(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, n int) error {
		_, err := work.Do(ctx, run, "a", func(ctx context.Context) (any, error) {
			f.enter(run.ID())
			return nil, work.ReportUsage(ctx, work.Units{"tokens": map[int]uint64{1: 10, 2: 200}[n]})
		}, underAPI, tokens(map[int]uint64{1: 90, 2: 90, 3: 1}[n]))
		return err
	}, func(f *fleet) {
		f.limit("api", tokensPerMinute(100))
		f.submit(1, 3)
		f.complete(3)
		if f.times[1] > time.Second || f.times[2] < time.Minute {
			t.Errorf("the steps started after %v", f.times)
		}
	})
}
