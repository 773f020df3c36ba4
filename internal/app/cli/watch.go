package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
)

// streams is the part of the client that blocking commands use.
type streams interface {
	WatchEvents(watch registry.EventWatch) *client.EventWatch
	WatchChanges(after registry.ChangeCursor) *client.ChangeWatch
}

// awaitEnd returns the event that finishes a process. Unlike [client.Client.AwaitTerminal], it accepts
// a large result.
func awaitEnd(ctx context.Context, w streams, id string) (registry.ProcessEvent, error) {
	events := w.WatchEvents(registry.EventWatch{ProcessID: id, EndOnly: true, LargeValues: true})
	defer events.Close()
	event, err := events.Next(ctx)
	if registry.CodeOf(err) == registry.CodeLifeEnded { // it was pruned
		err = registry.Errorf(registry.CodeNotFound, registry.Fields{ProcessID: id}, "unknown process `%s`", id)
	}
	return event, err
}

// waits returns the RunE of a command that blocks until it has a result or is interrupted.
// --timeout applies only if it is given on the command line.
func (a *app) waits(body func(ctx context.Context, s server, w streams, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		a.begun = true
		ctx, cancel := a.withTypedTimeout(cmd.Context(), cmd)
		defer cancel()
		return a.withClient(func(s server) error {
			w, ok := s.(streams)
			if !ok {
				return registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "this registry does not support streams")
			}
			// Without this notice, a wrong address would look like an idle process.
			defer time.AfterFunc(silentFor, func() { a.complainOfSilence(ctx, s) }).Stop()
			return body(ctx, s, w, args)
		}, client.WithoutSessions())
	}
}

// withTypedTimeout applies --timeout only if it was given on the command line.
func (a *app) withTypedTimeout(ctx context.Context, cmd *cobra.Command) (context.Context, context.CancelFunc) {
	if _, elsewhere := a.sources["timeout"]; cmd.Flags().Changed("timeout") && !elsewhere {
		return context.WithTimeout(ctx, a.timeout)
	}
	return ctx, func() {}
}

// complainOfSilence prints a notice if no node is reachable.
func (a *app) complainOfSilence(ctx context.Context, s server) {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	if _, err := s.ClusterStatus(ctx); registry.CodeOf(err) == registry.CodeNoLeader && a.output == outputText {
		fmt.Fprintf(a.stderr, "holdfast: no response yet, still trying: %v\n", err)
	}
}

// interrupted reports whether err was caused by the cancellation or expiry of ctx.
func interrupted(ctx context.Context, err error) bool {
	return ctx.Err() != nil && errors.Is(err, ctx.Err())
}

func (a *app) eventWatch() *cobra.Command {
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
		Args: one("process id"),
	}
	cmd.Flags().Uint64Var(&watch.After.Sequence, "after", 0, "only events after this `sequence` number")
	cmd.Flags().StringVar(&watch.EventType, "type", "", "only events of this `type`")
	cmd.Flags().BoolVar(&untilTerminal, "until-terminal", false, "exit when the process finishes")
	cmd.RunE = a.waits(func(ctx context.Context, s server, w streams, args []string) error {
		watch.ProcessID, watch.LargeValues = args[0], true
		var err error
		if untilTerminal {
			err = a.followUntilTerminal(ctx, s, w, watch)
		} else {
			_, err = a.followEvents(ctx, w, watch)
		}
		if interrupted(ctx, err) {
			return nil
		}
		return err
	})
	return cmd
}

// followEvents prints events until an error occurs, and returns the last sequence number.
func (a *app) followEvents(ctx context.Context, w streams, watch registry.EventWatch) (uint64, error) {
	events := w.WatchEvents(watch)
	defer events.Close()
	for event, err := range events.All(ctx) {
		if err == nil {
			err = a.showEvent(event)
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
func (a *app) followUntilTerminal(ctx context.Context, s server, w streams, watch registry.EventWatch) error {
	following, end := context.WithCancelCause(ctx)
	waiting := make(chan struct{})
	defer func() { <-waiting }()
	defer end(nil)
	go func() {
		defer close(waiting)
		_, err := awaitEnd(following, w, watch.ProcessID)
		if err == nil {
			err = errProcessEnded
		}
		end(err)
	}()
	through, err := a.followEvents(following, w, watch)
	if context.Cause(following) != errProcessEnded {
		return err
	}
	rest, err := collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return s.EventsAfter(ctx, watch.ProcessID, through, page)
	})
	for _, event := range rest {
		if err == nil && (watch.EventType == "" || watch.EventType == event.EventType) {
			err = a.showEvent(event)
		}
	}
	return err
}

func (a *app) showEvent(event registry.ProcessEvent) error {
	return a.emitLine(event, func(t *table) {
		t.row(eventCells(event)...)
	})
}

func (a *app) changesCommand() *cobra.Command {
	return noun("changes", "Watch the change feed of all processes",
		"The change feed reports every write that modifies a process, across the whole cluster.",
		"  holdfast changes watch",
		a.changesWatch())
}

// changeLine is a change together with the cursor that resumes the feed after it.
type changeLine struct {
	registry.ProcessChange
	Cursor string `json:"cursor"`
}

func (a *app) changesWatch() *cobra.Command {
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
			return wrongUsage("--after", "--after %q is not a valid cursor: use one printed by changes watch", after)
		}
		return a.waits(func(ctx context.Context, _ server, w streams, _ []string) error {
			err := a.followChanges(ctx, w, cursor)
			if interrupted(ctx, err) {
				return nil
			}
			return err
		})(cmd, args)
	}
	return cmd
}

func (a *app) followChanges(ctx context.Context, w streams, after registry.ChangeCursor) error {
	changes := w.WatchChanges(after)
	defer changes.Close()
	begin, err := changes.Begin(ctx)
	if err != nil {
		return err
	}
	if a.output == outputText {
		fmt.Fprintf(a.stdout, "# after %v: revision, kind, generation, sequence, process\n", begin)
	}
	for change, err := range changes.All(ctx) {
		if err != nil {
			return err
		}
		err = a.emitLine(changeLine{change, changes.Cursor().String()}, func(t *table) {
			sequence := "-"
			if change.Sequence > 0 {
				sequence = number(change.Sequence)
			}
			t.row(number(change.Revision), change.Kind.String(), number(change.Life), sequence, change.ProcessID)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
