package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) bulkCommand() *cobra.Command {
	return noun("bulk", "Follow, pause and stop changes to many processes",
		`A bulk is begun by process continue, restart, cancel or release with filters. The cluster
changes each selected process once, whichever leaders die meanwhile.`,
		"  holdfast bulk list\n  holdfast bulk show 17",
		a.bulkList(), a.bulkShow(), a.bulkRefusals(), a.bulkPause(), a.bulkResume(), a.bulkStop(), a.bulkRemove())
}

// bindBulkID reads the argument of a command.
func bindBulkID(cmd *cobra.Command) *uint64 {
	id := new(uint64)
	cmd.Args = cobra.MatchAll(one("number of a bulk"), func(_ *cobra.Command, args []string) (err error) {
		if *id, err = strconv.ParseUint(args[0], 10, 64); err != nil {
			return wrongUsage("id", "%q is not the number of a bulk: bulk list shows them", args[0])
		}
		return nil
	})
	return id
}

func (a *app) bulkList() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List bulks, the newest first",
		Long:    "Lists the bulks that the cluster keeps: how far each is, who began it, and why.",
		Example: "  holdfast bulk list\n  holdfast bulk list --output json",
		Args:    cobra.NoArgs,
		RunE: a.calls(func(ctx context.Context, s server, _ []string) error {
			bulks, err := collect(ctx, s.ListBulks)
			if err != nil {
				return err
			}
			return a.emit(bulks, func(t *table) {
				if len(bulks) == 0 {
					t.line("no bulks")
					return
				}
				t.row("ID", "STATE", "PROGRESS", "BEGAN", "BY", "REASON")
				for _, b := range bulks {
					t.row(number(b.ID), b.State.String(), progressText(&b), atTime(b.BeganAtMs), authorText(b.By), b.Reason)
				}
			})
		}),
	}
}

func (a *app) bulkShow() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "show NUMBER",
		Short:   "Show how far a bulk is",
		Long:    "Shows how many processes a bulk has selected, changed and refused, who began it, and why.",
		Example: "  holdfast bulk show 17\n  holdfast bulk show 17 --wait",
	}
	id, wait := bindBulkID(cmd), cmd.Flags().Bool("wait", false, "tell its progress until it has ended or is paused")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var bulk registry.BulkRecord
		read := a.calls(func(ctx context.Context, s server, _ []string) (err error) {
			bulk, err = s.GetBulk(ctx, *id)
			return err
		})
		for told := ""; ; told = progressText(&bulk) {
			if err := read(cmd, args); err != nil || !*wait || bulk.State != registry.BulkRunning {
				return a.showBulk(bulk, err)
			}
			if a.output == outputText && told != progressText(&bulk) {
				fmt.Fprintln(a.stderr, progressText(&bulk))
			}
			if !retry.Sleep(cmd.Context(), time.Second) {
				return cmd.Context().Err()
			}
		}
	}
	return cmd
}

func (a *app) showBulk(b registry.BulkRecord, err error) error {
	if err != nil {
		return err
	}
	return a.emit(b, func(t *table) {
		t.line(oneLine(strings.TrimSuffix(progressText(&b)+"   by "+authorText(b.By)+", since "+atTime(b.BeganAtMs)+": "+b.Reason, ": ")))
		state := b.State.String()
		if halt := b.Halted; halt != nil {
			by := "the cluster"
			if halt.By != (registry.Author{}) {
				by = authorText(halt.By)
			}
			state += strings.TrimSuffix(" by "+by+" at "+atTime(halt.AtMs)+": "+halt.Reason, ": ")
		}
		t.row("state", state)
		t.row("selects", b.Description)
		t.fact("ended", atTime(b.EndedAtMs))
		if len(b.Refused) > 0 {
			t.row("refusals", a.program+" bulk refusals "+number(b.ID))
		}
	})
}

// progressText says "5012 of 5020 go on, 8 refused (pruned)".
func progressText(b *registry.BulkRecord) string {
	if b.Selecting {
		return fmt.Sprintf("selects processes to %s, %d so far", b.Action, b.Selected)
	}
	text := fmt.Sprintf("%d of %d %s", b.Done, b.Selected, map[registry.BulkAction]string{
		registry.BulkContinue: "go on", registry.BulkRestart: "restart", registry.BulkCancel: "are asked to stop", registry.BulkRelease: "are released",
	}[b.Action])
	if b.Children > 0 {
		text += fmt.Sprintf(", with %d of their children", b.Children)
	}
	for _, refused := range b.Refused {
		text += fmt.Sprintf(", %d refused (%s)", refused.Count, refused.Name)
	}
	return text
}

func sumOf(counts []registry.BulkCount) (sum uint64) {
	for _, c := range counts {
		sum += c.Count
	}
	return sum
}

func (a *app) bulkRefusals() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "refusals NUMBER",
		Short: "List the processes that a bulk left as they were",
		Long: `Lists each selected process that a bulk could not change. ABOUT is the child, parent or
retry that the reason is about. The reasons:

  pruned            it was deleted before its turn
  other_life        somebody else let it go on, or registered it anew
  ended             it ended before it could be cancelled or released
  event_refused     its log takes no request to cancel
  once              it was to start once at most: see --include-once
  externally_owned  no worker would run it
  no_such_step      it has no result of the step of --from
  needs_from        it handled a failed step: continue it by its id to see which --from to use
  needs_format      its idempotency keys cannot change before the cluster has format 3
  retried           "process retry" made a copy: continue the right one by its id
  handled           its parent went on without it: continue it by its id if that is safe`,
		Example: "  holdfast bulk refusals 17\n  holdfast bulk refusals 17 --output json",
	}
	id := bindBulkID(cmd)
	cmd.RunE = a.calls(func(ctx context.Context, s server, _ []string) error {
		refusals, err := collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.BulkRefusal], error) {
			return s.ListBulkRefusals(ctx, *id, page)
		})
		if err != nil {
			return err
		}
		return a.emit(refusals, func(t *table) {
			t.row("PROCESS", "REASON", "ABOUT")
			for _, r := range refusals {
				t.row(r.ProcessID, r.Reason, dash(&r.OtherID))
			}
		})
	})
	return cmd
}

func (a *app) bulkPause() *cobra.Command {
	return a.setsBulkState(registry.BulkPaused, &cobra.Command{
		Use:     "pause NUMBER",
		Short:   "Change no more processes until the bulk is resumed",
		Long:    "Pauses a bulk. The processes that it has changed go their way.",
		Example: "  holdfast bulk pause 17 --reason \"the provider is down again\"",
	})
}

func (a *app) bulkResume() *cobra.Command {
	return a.setsBulkState(registry.BulkRunning, &cobra.Command{
		Use:     "resume NUMBER",
		Short:   "Let a paused bulk go on",
		Long:    "Lets a bulk go on at its old pace, after a person or the quota has paused it.",
		Example: "  holdfast bulk resume 17",
	})
}

func (a *app) bulkStop() *cobra.Command {
	return a.setsBulkState(registry.BulkStopped, &cobra.Command{
		Use:     "stop NUMBER",
		Short:   "End a bulk for good",
		Long:    "Ends a bulk. Its changes stay, and the other selected processes stay as they are.",
		Example: "  holdfast bulk stop 17 --reason \"wrong filter\"",
	})
}

func (a *app) setsBulkState(state registry.BulkState, cmd *cobra.Command) *cobra.Command {
	id, reason := bindBulkID(cmd), ""
	if state != registry.BulkRunning {
		cmd.Flags().StringVar(&reason, "reason", "", "a `text` for others")
	}
	cmd.RunE = a.calls(func(ctx context.Context, s server, _ []string) error {
		return a.showBulk(s.SetBulkState(ctx, *id, state, reason))
	})
	return cmd
}

func (a *app) bulkRemove() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "remove NUMBER",
		Short:   "Delete a bulk that has ended",
		Long:    "Deletes a bulk with its list of refusals, which frees their memory. Without this the last 1,000 bulks are kept.",
		Example: "  holdfast bulk remove 17",
	}
	id := bindBulkID(cmd)
	cmd.RunE = a.calls(func(ctx context.Context, s server, _ []string) error {
		if err := s.RemoveBulk(ctx, *id); err != nil {
			return err
		}
		return a.emit(map[string]uint64{"id": *id}, func(t *table) { t.line("bulk " + number(*id) + " is deleted") })
	})
	return cmd
}
