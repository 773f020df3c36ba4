package eventcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) eventWatch() *cobra.Command {
	var watch registry.EventWatch
	var untilTerminal bool
	cmd := &cobra.Command{
		Use:   "watch ID",
		Short: "Stream the events of a process",
		Long: `Prints the stored events of a process, from the beginning or after --after, and then streams
new ones: one per line, in order, each exactly once. The watch survives node failures and
leader changes. It stops when it is interrupted, when the process is pruned, or after
--timeout if that is given on the command line.

With --until-terminal it stops after the event that finished the process.`,
		Example: `  holdfast event watch hello
  holdfast event watch hello --after 10 --output json
  holdfast event watch hello --type progress --until-terminal --timeout 5m`,
		Args: cmdline.One("process id"),
	}
	cmd.Flags().Uint64Var(&watch.After.Sequence, "after", 0, "only events after this `sequence` number")
	cmd.Flags().StringVar(&watch.EventType, "type", "", "only events of this `type`")
	cmd.Flags().BoolVar(&untilTerminal, "until-terminal", false, "exit when the process finishes")
	cmd.RunE = g.conn.Waits(func(ctx context.Context, s remote.Server, w remote.Streams, args []string) error {
		watch.ProcessID, watch.LargeValues = args[0], true
		if untilTerminal {
			return unlessInterrupted(ctx, g.followUntilTerminal(ctx, s, w, watch))
		}
		_, err := g.followEvents(ctx, w, watch)
		return unlessInterrupted(ctx, err)
	})
	return cmd
}

// unlessInterrupted drops the error of an interrupt or of --timeout, which is how a watch normally ends.
func unlessInterrupted(ctx context.Context, err error) error {
	if remote.Interrupted(ctx, err) {
		return nil
	}
	return err
}

// followEvents prints events until an error occurs, and returns the last sequence number.
func (g *group) followEvents(ctx context.Context, w remote.Streams, watch registry.EventWatch) (uint64, error) {
	events := w.WatchEvents(watch)
	defer events.Close()
	for event, err := range events.All(ctx) {
		if err == nil {
			err = g.showEvent(event)
		}
		if err != nil {
			return events.Cursor().Sequence, err
		}
	}
	return events.Cursor().Sequence, nil
}

var errProcessEnded = errors.New("the process has finished")

// followUntilTerminal prints events until the process finishes. The type filter may exclude the
// terminal event, so it detects the finish with a second watch.
func (g *group) followUntilTerminal(ctx context.Context, s remote.Server, w remote.Streams, watch registry.EventWatch) error {
	following, end := context.WithCancelCause(ctx)
	var waiting sync.WaitGroup
	defer waiting.Wait()
	defer end(nil)
	waiting.Go(func() {
		_, err := remote.AwaitEnd(following, w, watch.ProcessID)
		end(cmp.Or(err, errProcessEnded))
	})
	through, err := g.followEvents(following, w, watch)
	if context.Cause(following) != errProcessEnded {
		return err
	}
	rest, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return s.EventsAfter(ctx, watch.ProcessID, through, page)
	})
	for _, event := range rest {
		if err == nil && (watch.EventType == "" || watch.EventType == event.EventType) {
			err = g.showEvent(event)
		}
	}
	return err
}

func Changes(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	return cmdline.Noun("changes", "Watch the change feed of all processes",
		"The change feed reports every write that modifies a process, across the whole cluster.",
		"  holdfast changes watch",
		g.changesWatch())
}

// changeLine is a change together with the cursor that resumes the feed after it.
type changeLine struct {
	registry.ProcessChange
	Cursor string `json:"cursor"`
}

func (g *group) changesWatch() *cobra.Command {
	var after string
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Stream the changes of all processes",
		Long: `Streams the changes of all processes, one per line: revision, kind of change, generation and
process. It does not print the new state; use "process get" for that.

The feed starts now, or after the cursor given by --after. JSON output has a cursor in every
change, and text output has one in its first line. The cluster retains the latest 65,536
changes; an older cursor is rejected with Compacted.

The watch survives node failures and leader changes. It stops when it is interrupted, or
after --timeout if that is given on the command line.`,
		Example: "  holdfast changes watch\n  holdfast changes watch --after 6c1f0d.0.1234 --output json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&after, "after", "", "only changes after this `cursor` (default now)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		cursor, err := registry.ParseChangeCursor(after)
		if err != nil {
			return cmdline.Usagef("--after", "--after %q is not a valid cursor: use one printed by changes watch", after)
		}
		return g.conn.Waits(func(ctx context.Context, _ remote.Server, w remote.Streams, _ []string) error {
			return unlessInterrupted(ctx, g.followChanges(ctx, w, cursor))
		})(cmd, args)
	}
	return cmd
}

func (g *group) followChanges(ctx context.Context, w remote.Streams, after registry.ChangeCursor) error {
	changes := w.WatchChanges(after)
	defer changes.Close()
	begin, err := changes.Begin(ctx)
	if err != nil {
		return err
	}
	if g.term.Format == ui.FormatText {
		fmt.Fprintf(g.term.Stdout, "# after %v: revision, kind, generation, sequence, process\n", begin)
	}
	for change, err := range changes.All(ctx) {
		if err != nil {
			return err
		}
		err = g.term.EmitLine(changeLine{change, changes.Cursor().String()}, func(t *ui.Table) {
			sequence := "-"
			if change.Sequence > 0 {
				sequence = ui.Number(change.Sequence)
			}
			t.Row(ui.Number(change.Revision), change.Kind.String(), ui.Number(change.Life), sequence, change.ProcessID)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (g *group) showEvent(event registry.ProcessEvent) error {
	return g.term.EmitLine(event, func(t *ui.Table) { t.Row(eventCells(event)...) })
}
