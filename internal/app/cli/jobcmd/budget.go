package jobcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobflags"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) jobBudget() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "budget ID",
		Short: "Show or raise the budgets of a job",
		Long: `Shows the budgets that a job shares with its tree, nearest first. OWNER is the job that was given
the budget, and RESERVED is the sum of the estimates of running steps.

--add raises the nearest budget that has the unit. Steps that are waiting for it then proceed.
A job that has failed or was canceled stays so until "job continue", which keeps what has been spent.
Only an operator may raise a locked budget.
Each run of the command adds again.`,
		Example: "  holdfast job budget research-17\n  holdfast job budget research-17 --add microdollars=2000000",
		Args:    cmdline.JobSubject.OneID(),
	}
	var add jobflags.Amounts
	add.Bind(cmd.Flags(), "add", "raise the budget by `UNIT=N`; may be repeated")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		if add.Removes() {
			return cmdline.Usagef("--add", "--add needs a number, such as tokens=2000000: the budget of a submitted job cannot be removed")
		}
		if add.Given() {
			if err := s.RaiseBudget(ctx, args[0], add.Edit(nil), cmdline.RandomID()); err != nil {
				return err
			}
		}
		record, err := s.GetProcess(ctx, args[0])
		if err == nil {
			err = g.showBudgets(ctx, s, &record, add.Given())
		}
		if err != nil && add.Given() {
			return remote.PartialError{Err: fmt.Errorf("the budget was raised, but cannot be shown: %w", err)}
		}
		return err
	})
	return cmd
}

// budgetView is the JSON output of "job budget".
type budgetView struct {
	ID      string                  `json:"id"`
	Budgets []registry.BudgetStatus `json:"budgets"`
	Usage   *registry.Usage         `json:"usage,omitempty"`
}

func (g *group) showBudgets(ctx context.Context, s remote.Server, r *registry.ProcessRecord, raised bool) error {
	view := budgetView{ID: r.ID, Budgets: append([]registry.BudgetStatus{}, r.Budgets...), Usage: r.Runs.Usage}
	return g.term.Emit(view, func(t *ui.Table) {
		t.Header(len(r.Budgets), "the job has no budget", "OWNER", "UNIT", "TOTAL", "SPENT", "RESERVED", "LEFT", "WHEN EXHAUSTED")
		for _, budget := range r.Budgets {
			budgetRows(t, budget)
		}
		var next string
		if raised && r.Status.State == registry.StateFailed {
			next = g.term.Program + " job continue " + rules.ShellOperand(failedRoot(ctx, s, *r))
		}
		raise := g.printer.RaiseCommand(r)
		hasRaises := slices.ContainsFunc(r.Budgets, func(b registry.BudgetStatus) bool { return len(b.Raises) > 0 })
		if hasRaises || r.Runs.Usage != nil || cmp.Or(next, raise) != "" {
			t.Line("")
		}
		jobtext.UsageRows(t, r.Runs.Usage)
		jobtext.RaiseRows(t, r)
		t.Fact("to raise it", raise)
		t.Fact("to resume the failed job", next)
	})
}

// failedRoot returns the top of the chain of failed parents above a failed job, because continuing a
// child alone leaves them failed. It stops below a parent that it cannot read.
func failedRoot(ctx context.Context, s remote.Server, job registry.ProcessRecord) string {
	for range registry.MaxTreeDepth {
		if job.Parent == nil || job.Parent.Detached {
			break
		}
		parent, err := s.GetProcess(ctx, jobtext.CauseID(&job))
		if err != nil || parent.Status.State != registry.StateFailed {
			break
		}
		job = parent
	}
	return job.ID
}

func budgetRows(t *ui.Table, budget registry.BudgetStatus) {
	action := "fail"
	if budget.Exhausted {
		action = "wait (steps are waiting now)"
	} else if budget.Wait {
		action = "wait"
	}
	for _, total := range budget.Total {
		spent, reserved := rules.AmountOf(budget.Spent, total.Unit), rules.AmountOf(budget.Reserved, total.Unit)
		left := int64(total.Value) - int64(spent) - int64(reserved) // negative if it is overdrawn
		t.Row(budget.ProcessID, total.Unit, ui.Number(total.Value), ui.Number(spent), ui.Number(reserved), fmt.Sprint(left), action+jobtext.BudgetControls(budget.Cancel, budget.Locked))
	}
}
