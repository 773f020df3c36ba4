// Package eventcmd has the commands event, wake and changes.
package eventcmd

import (
	"cmp"
	"context"
	"math"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

type group struct {
	term *ui.Terminal
	conn *remote.Connector
}

func Event(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	return cmdline.Noun("event", "Append to and read the event log of a process",
		"Every process has an append-only event log, with sequence numbers starting at 1.",
		"  holdfast event append hello --type progress --payload '{\"done\":1}'\n  holdfast event list hello",
		g.eventAppend(), g.eventList(), g.eventRecent(), g.eventCount(), g.eventWatch())
}

func (g *group) eventAppend() *cobra.Command {
	var request registry.ProcessEventAppendRequest
	var replay registry.Replay
	cmd := &cobra.Command{
		Use:   "append ID --type TYPE --payload JSON",
		Short: "Append an event",
		Long: `Appends an event of a type that the process declares, and prints the stored event. --replay-key
makes the append idempotent: if an event with the same key, type and payload exists, it is
printed instead. Terminal events and process.cancel_requested require a key.

With --lease-token and --fencing-token, the event is stored only while that lease is current;
otherwise the append is rejected with Fenced.`,
		Example: `  holdfast event append hello --type progress --payload '{"done":1}'
  holdfast event append hello --type progress --payload @payload.json --replay-key step-1
  holdfast event append hello --type progress --payload '{"done":2}' --lease-token 5f0c --fencing-token 7`,
		Args: cmdline.One("process id"),
	}
	cmd.Flags().StringVar(&request.EventType, "type", "", "event `type`")
	cmdline.BindForm(cmd, &request.Payload, "payload", "event payload, as `JSON`")
	cmd.Flags().StringVar(&replay.Key, "replay-key", "", "idempotency `key` of the append")
	cmdline.Require(cmd, "type", "payload")
	fence := cmdline.BindFence(cmd)
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		if cmd.Flags().Changed("replay-key") {
			request.Replay = &replay
		}
		result, err := s.AppendEvent(ctx, args[0], request, fence())
		return g.term.EmitResult(result, err, func(t *ui.Table) {
			event := result.Event
			t.Row("process", event.ProcessID)
			t.Row("sequence", ui.Number(event.Sequence))
			t.Row("type", event.EventType)
			t.Row("payload", ui.Compact(event.Payload))
			t.Fact("replay key", event.ReplayKey)
			t.Row("occurred", ui.Time(event.OccurredAtMs))
			if delivery := result.WakeDelivery; delivery != nil {
				t.Row("wakes", delivery.TargetScopeID)
				t.Row("wake id", delivery.WakeID)
			}
		})
	})
	return cmd
}

func (g *group) eventList() *cobra.Command {
	var after uint64
	cmd := &cobra.Command{
		Use:   "list ID",
		Short: "List the events of a process",
		Long:  "Lists the events of a process in sequence order, from the beginning or after --after.",
		Example: `  holdfast event list hello
  holdfast event list hello --after 10 --output json`,
		Args: cmdline.One("process id"),
	}
	cmd.Flags().Uint64Var(&after, "after", 0, "only events after this `sequence` number")
	earlier := cmd.Flags().Bool("earlier", false, "list the events of the previous generation, before the last continue or restart")
	cmd.MarkFlagsMutuallyExclusive("after", "earlier")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		return g.showEvents(registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			if *earlier {
				return s.EarlierEvents(ctx, args[0], page)
			}
			return s.EventsAfter(ctx, args[0], after, page)
		}))
	})
	return cmd
}

func (g *group) eventRecent() *cobra.Command {
	var limit uint64
	cmd := &cobra.Command{
		Use:     "recent ID",
		Short:   "List the latest events of a process",
		Long:    "Lists the latest events of a process, oldest first.",
		Example: "  holdfast event recent hello\n  holdfast event recent hello --limit 1 --output json",
		Args:    cmdline.One("process id"),
	}
	cmd.Flags().Uint64Var(&limit, "limit", 10, "maximum `number` of events")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		return g.showEvents(registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return s.RecentEvents(ctx, args[0], limit, page)
		}))
	})
	return cmd
}

func (g *group) eventCount() *cobra.Command {
	var eventType string
	var through uint64
	cmd := &cobra.Command{
		Use:   "count ID --type TYPE",
		Short: "Count the events of a type",
		Long: `Counts the events of one type, optionally up to and including a sequence number. The count
is 0 for a type that never occurred, whether or not it is declared.`,
		Example: "  holdfast event count hello --type progress\n  holdfast event count hello --type progress --through 10 --output json",
		Args:    cmdline.One("process id"),
	}
	cmd.Flags().StringVar(&eventType, "type", "", "event `type`")
	cmd.Flags().Uint64Var(&through, "through", 0, "only events up to and including this `sequence` number (default all)")
	cmdline.Require(cmd, "type")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		if !cmd.Flags().Changed("through") {
			through = math.MaxUint64
		}
		count, err := s.CountEventsThrough(ctx, args[0], eventType, through)
		return g.term.EmitResult(count, err, func(t *ui.Table) { t.Line(ui.Number(count)) })
	})
	return cmd
}

func (g *group) showEvents(events []registry.ProcessEvent, err error) error {
	return g.term.EmitResult(events, err, func(t *ui.Table) {
		t.Header(len(events), "no events", "SEQUENCE", "OCCURRED", "TYPE", "REPLAY KEY", "PAYLOAD")
		for _, event := range events {
			t.Row(eventCells(event)...)
		}
	})
}

func eventCells(event registry.ProcessEvent) []string {
	payload := ui.Compact(event.Payload)
	if event.Large != nil {
		payload += " " + jobtext.LargeEventText(&event)
	}
	return []string{ui.Number(event.Sequence), ui.Time(event.OccurredAtMs), event.EventType, cmp.Or(event.ReplayKey, "-"), payload}
}
