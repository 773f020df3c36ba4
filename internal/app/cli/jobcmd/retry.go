package jobcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) jobRetry(n cmdline.Subject) *cobra.Command {
	var retry jobs.Retry
	cmd := &cobra.Command{
		Use:   "retry ID",
		Short: "Retry a waiting {job} now, or rerun a finished one under a new ID",
		Long: `If the {job} is waiting, for its next attempt or anything else, makes it ready now. If it has
finished, registers a copy with the same input and a new ID, caused by the original, and
prints the copy. It has the policy and limit keys of the original, and what is left of its delay.
It joins the back of a serial queue, is not created while another {job} has its unique key,
and is not debounced. It gets a new budget, as small as the original's own or shared ones.

The copy runs every step again, with new idempotency keys. To repair a {job}, use "{job} continue"
instead, which keeps the ID and the step results. A copy needs --again if the {job} has succeeded,
if it has a finished step or child, or if it is a spawned child, whose parent would never read
the copy. It needs --include-once if an at-most-once {job} or step has started.

Without --again, a retry is idempotent: if a copy is running or has succeeded, the command prints
that copy.

The copy gets the signals of signal-or-submit, and no others.`,
		Example: "  holdfast {job} retry mail-1\n  holdfast {job} retry report-3 --again",
		Args:    n.OneID(),
	}
	cmd.Flags().BoolVar(&retry.Again, "again", false, "start a copy even if that repeats work which has succeeded or is running")
	cmd.Flags().BoolVar(&retry.IncludeOnce, "include-once", false, n.Expand("also rerun {jobs} and steps that must run at most once, which may repeat their effects"))
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		id := args[0]
		retry.Registry = s
		retry.CopyInput = func(ctx context.Context, job *registry.ProcessRecord) (registry.LargeValue, error) {
			return copyLargeInput(ctx, s, job)
		}
		retry.Register = func(ctx context.Context, job registry.ProcessRegistration, _ []string) (registry.ProcessRecord, error) {
			return s.RegisterProcess(ctx, job)
		}
		retry.ContinueAdvice = func(parentID string) string {
			return fmt.Sprintf("run %s %s continue %s", g.term.Program, n.Name, rules.ShellOperand(parentID))
		}
		retried, err := retry.Do(ctx, id)
		switch {
		case err != nil:
			return nameAgainFlag(err)
		case retried.Needless && retried.Job.ID == id && retried.Job.Status.State == registry.StateCompleted:
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{ProcessID: id, Field: "--again"},
				"`%s` has succeeded, so a copy would do its work a second time. To cut short a backoff, use `%s release`, "+
					"which never starts a copy. Only if the work must run again, use --again", id, n.Name)
		case retried.Needless:
			g.term.Remark(fmt.Sprintf("%s was already retried or continued as this %s; use --again to start another copy", id, n.Name))
		}
		for _, warning := range retried.Warnings {
			g.term.Remark("note: " + warning)
		}
		if retried.CopyID == "" {
			return g.printer.Record(retried.Job, nil)
		}
		return g.printer.Registered(retried.CopyID, retried.Job, nil)
	})
	return cmd
}

// nameAgainFlag changes the field of a rejection that --again overrides to that flag, which scripts can
// match on.
func nameAgainFlag(err error) error {
	rejection := *registry.AsError(err)
	if rejection.Fields.Field != "again" {
		return err
	}
	rejection.Fields.Field = "--again"
	return &rejection
}

func copyLargeInput(ctx context.Context, s remote.Server, job *registry.ProcessRecord) (registry.LargeValue, error) {
	input, err := remote.ReadLarge(ctx, s, registry.ValueLocation{ProcessID: job.ID, Entry: registry.EntryInput}, job.LargeInput)
	if err != nil {
		return registry.LargeValue{}, err
	}
	return s.StoreValue(ctx, input)
}
