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
	retry := jobs.Retry{Lenient: true}
	cmd := &cobra.Command{
		Use:   "retry ID",
		Short: "Retry a waiting {job} now, or rerun a finished one under a new ID",
		Long: `If the {job} is waiting, for its next attempt or anything else, makes it ready now. If it has
finished, registers a copy with the same input and a new ID, caused by the original, and
prints the copy. It has the policy and limit keys of the original, and what is left of its delay.
It joins the back of a serial queue, is not created while another {job} has its unique key,
and is not debounced. It gets a new budget, as small as the original's own or shared ones.

Retrying an unsuccessful {job} is idempotent: if its work is running or has succeeded, in a copy
or because it was continued, the command prints that {job}. --again starts another copy. A
successful {job} is copied every time.

The copy runs every step again. To avoid repeating side effects, use "{job} continue", which
keeps the ID and the step results. A {job} that has started an at-most-once step is copied only
with --include-once, and an at-most-once {job} with a warning. A spawned child that did not
succeed is copied only with --again, because its parent would never read the copy.

The copy gets the signals of signal-or-submit, and no others.`,
		Example: "  holdfast {job} retry mail-1\n  holdfast {job} retry mail-1 --output json",
		Args:    n.OneID(),
	}
	cmd.Flags().BoolVar(&retry.Again, "again", false, "start another copy, regardless of earlier retries")
	cmd.Flags().BoolVar(&retry.IncludeOnce, "include-once", false, "also rerun steps that must run at most once, which may repeat their effects")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		id := args[0]
		retry.Registry = s
		retry.CopyInput = func(ctx context.Context, job *registry.ProcessRecord) (registry.LargeValue, error) {
			return copyLargeInput(ctx, s, job)
		}
		var advice string
		retry.Register = func(ctx context.Context, job registry.ProcessRegistration, _ []string) (registry.ProcessRecord, error) {
			// Once the copy exists, the original cannot be continued.
			if preview, err := s.PreviewContinue(ctx, id, registry.Continuation{}); err == nil {
				advice = fmt.Sprintf("this copy reruns every step under a new ID, with new idempotency keys; %s %s continue %s would keep the ID, the idempotency keys and what SQL steps have committed. It would %s", g.term.Program, n.Name, rules.ShellOperand(id), previewText(preview, false))
			}
			return s.RegisterProcess(ctx, job)
		}
		retry.ContinueAdvice = func(parentID string) string {
			return fmt.Sprintf("run %s %s continue %s", g.term.Program, n.Name, rules.ShellOperand(parentID))
		}
		retried, err := retry.Do(ctx, id)
		switch {
		case err != nil:
			return nameAgainFlag(err)
		case retried.Needless:
			g.term.Remark(fmt.Sprintf("%s was already retried or continued as this %s; use --again to start another copy", id, n.Name))
		case advice != "":
			g.term.Remark(advice)
		}
		for _, warning := range retried.Warnings {
			g.term.Remark("warning: " + warning)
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
