package jobcmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

func Bulk(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn, jobtext.Printer{Term: term}}
	return cmdline.Noun("bulk", "Monitor, pause and stop bulk operations",
		`"job continue", "restart", "cancel" and "release" start a bulk operation when they are given
filters. The cluster changes each selected process exactly once, even across leader failovers.`,
		"  holdfast bulk list\n  holdfast bulk show 17",
		g.bulkList(), g.bulkShow(), g.bulkRefusals(), g.bulkPause(), g.bulkResume(), g.bulkStop(), g.bulkRemove())
}

// bindBulkID parses the command's only argument as the number of a bulk operation.
func bindBulkID(cmd *cobra.Command) *uint64 {
	id := new(uint64)
	cmd.Args = func(cmd *cobra.Command, args []string) (err error) {
		if len(args) != 1 {
			return cmdline.Usagef("number of a bulk", "%s needs the number of exactly one bulk operation: %s", cmd.CommandPath(), cmd.UseLine())
		}
		if *id, err = strconv.ParseUint(args[0], 10, 64); err != nil {
			return cmdline.Usagef("id", "%q is not the number of a bulk operation: see bulk list", args[0])
		}
		return nil
	}
	return id
}

func (g *group) bulkList() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List bulk operations, newest first",
		Long:    "Lists the retained bulk operations with their progress, who started them, and why.",
		Example: "  holdfast bulk list\n  holdfast bulk list --output json",
		Args:    cobra.NoArgs,
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			bulks, err := registry.Collect(ctx, s.ListBulks)
			return g.term.EmitResult(bulks, err, func(t *ui.Table) {
				t.Header(len(bulks), "no bulk operations", "ID", "STATE", "PROGRESS", "STARTED", "BY", "REASON")
				for _, b := range bulks {
					t.Row(ui.Number(b.ID), b.State.String(), progressText(&b), ui.Time(b.BeganAtMs), ui.Author(b.By), b.Reason)
				}
			})
		}),
	}
}

func (g *group) bulkShow() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "show NUMBER",
		Short:   "Show the progress of a bulk operation",
		Long:    "Shows how many processes a bulk operation has selected, changed and rejected, who started it, and why.",
		Example: "  holdfast bulk show 17\n  holdfast bulk show 17 --wait",
	}
	id, wait := bindBulkID(cmd), cmd.Flags().Bool("wait", false, "report progress until the operation finishes or is paused")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		for told := ""; ; {
			bulk, err := remote.Get(g.conn, cmd, func(s remote.Server, ctx context.Context) (registry.BulkRecord, error) { return s.GetBulk(ctx, *id) })
			if err != nil || !*wait || bulk.State != registry.BulkRunning {
				return g.showBulk(bulk, err)
			}
			if text := progressText(&bulk); text != told {
				told = text
				g.term.Remark(text)
			}
			if !retry.Sleep(cmd.Context(), time.Second) {
				return cmd.Context().Err()
			}
		}
	}
	return cmd
}

func (g *group) showBulk(b registry.BulkRecord, err error) error {
	return g.term.EmitResult(b, err, func(t *ui.Table) {
		t.Line(ui.OneLine(strings.TrimSuffix(progressText(&b)+"   by "+ui.Author(b.By)+", since "+ui.Time(b.BeganAtMs)+": "+b.Reason, ": ")))
		state := b.State.String()
		if halt := b.Halted; halt != nil {
			by := "the cluster"
			if halt.By != (registry.Author{}) {
				by = ui.Author(halt.By)
			}
			state += strings.TrimSuffix(" by "+by+" at "+ui.Time(halt.AtMs)+": "+halt.Reason, ": ")
		}
		t.Row("state", state)
		t.Row("filter", b.Description)
		t.Fact("finished", ui.Time(b.EndedAtMs))
		if len(b.Refused) > 0 {
			t.Row("refusals", g.term.Program+" bulk refusals "+ui.Number(b.ID))
		}
	})
}

// progressText summarizes progress, as in "5012 of 5020 continued, 8 rejected (pruned)".
func progressText(b *registry.BulkRecord) string {
	if b.Selecting {
		return fmt.Sprintf("selecting processes to %s, %d so far", b.Action, b.Selected)
	}
	text := fmt.Sprintf("%d of %d %s", b.Done, b.Selected, map[registry.BulkAction]string{
		registry.BulkContinue: "continued", registry.BulkRestart: "restarted", registry.BulkCancel: "asked to cancel", registry.BulkRelease: "released",
	}[b.Action])
	if b.Children > 0 {
		text += fmt.Sprintf(", with %d of their children", b.Children)
	}
	for _, refused := range b.Refused {
		text += fmt.Sprintf(", %d rejected (%s)", refused.Count, refused.Name)
	}
	return text
}

func sumOf(counts []registry.BulkCount) (sum uint64) {
	for _, c := range counts {
		sum += c.Count
	}
	return sum
}

func (g *group) bulkRefusals() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "refusals NUMBER",
		Short: "List the processes that a bulk operation could not change",
		Long: `Lists each selected process that a bulk operation left unchanged. RELATED is the child, parent
or retry that the reason refers to. The reasons are:

  pruned            it was deleted before the operation reached it
  other_life        another caller continued it or registered it again
  ended             it finished before it could be canceled or released
  recovered         it stopped matching --stuck or --code before the operation reached it
  event_refused     its event log rejected the cancellation request
  once              it, or a step that would rerun, must run at most once: see --include-once.
                    With --rerun and an outbox, also a named step that has succeeded, which
                    may be a SQL step: continue the oldest by ID with --dry-run to see the risk
  externally_owned  no worker would run it
  no_such_step      it has no result for the step given by --from, or no match for a --rerun
  needs_from        the repair could resume work that was undone, or --rerun names an undo that
                    has succeeded: continue it by ID with --dry-run to see a safe command
  needs_format      the storage format of that time made it unsafe: start a new operation
  retried           "job retry" made a copy: continue the right one by ID
  duplicate         another job has its unique key
  parent_finished   its parent has finished or is being canceled: continue the parent, or
                    select the children with --caused-by
  running           a child that it would spawn again is still running
  handled           its parent proceeded without it: repair the parent, or see --force
  failure_handler   a failure handler has not finished: wait, or see "job cancel --failure-handler"
  stale_failure     it handles the failure of a job that has since been repaired or deleted`,
		Example: "  holdfast bulk refusals 17\n  holdfast bulk refusals 17 --output json",
	}
	id := bindBulkID(cmd)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
		refusals, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.BulkRefusal], error) {
			return s.ListBulkRefusals(ctx, *id, page)
		})
		return g.term.EmitResult(refusals, err, func(t *ui.Table) {
			t.Row("PROCESS", "REASON", "RELATED")
			for _, r := range refusals {
				t.Row(r.ProcessID, r.Reason, ui.Dash(&r.OtherID))
			}
		})
	})
	return cmd
}

func (g *group) bulkPause() *cobra.Command {
	return g.setsBulkState(registry.BulkPaused, &cobra.Command{
		Use:     "pause NUMBER",
		Short:   "Pause a bulk operation",
		Long:    "Pauses a bulk operation until it is resumed. Processes that it has already changed are not affected.",
		Example: "  holdfast bulk pause 17 --reason \"the provider is down again\"",
	})
}

func (g *group) bulkResume() *cobra.Command {
	return g.setsBulkState(registry.BulkRunning, &cobra.Command{
		Use:     "resume NUMBER",
		Short:   "Resume a paused bulk operation",
		Long:    "Resumes a bulk operation at its original pace, after an operator or the state quota paused it.",
		Example: "  holdfast bulk resume 17",
	})
}

func (g *group) bulkStop() *cobra.Command {
	return g.setsBulkState(registry.BulkStopped, &cobra.Command{
		Use:     "stop NUMBER",
		Short:   "Stop a bulk operation permanently",
		Long:    "Stops a bulk operation permanently. Its changes are not rolled back, and the remaining processes are left unchanged.",
		Example: "  holdfast bulk stop 17 --reason \"wrong filter\"",
	})
}

func (g *group) setsBulkState(state registry.BulkState, cmd *cobra.Command) *cobra.Command {
	id, reason := bindBulkID(cmd), ""
	if state != registry.BulkRunning {
		cmd.Flags().StringVar(&reason, "reason", "", "`reason` to show to other operators")
	}
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
		return g.showBulk(s.SetBulkState(ctx, *id, state, reason))
	})
	return cmd
}

func (g *group) bulkRemove() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "remove NUMBER",
		Short:   "Delete a finished bulk operation",
		Long:    "Deletes a finished bulk operation and its list of rejected processes, to free their memory. Otherwise the latest 1,000 operations are retained.",
		Example: "  holdfast bulk remove 17",
	}
	id := bindBulkID(cmd)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
		err := s.RemoveBulk(ctx, *id)
		return g.term.EmitResult(map[string]uint64{"id": *id}, err, func(t *ui.Table) { t.Line("deleted bulk operation " + ui.Number(*id)) })
	})
	return cmd
}
