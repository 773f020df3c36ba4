package cli

import (
	"cmp"
	"context"
	"math"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) eventCommand() *cobra.Command {
	return noun("event", "Append to and read the event log of a process",
		"Every process has an append-only event log, with sequence numbers starting at 1.",
		"  holdfast event append hello --type progress --payload '{\"done\":1}'\n  holdfast event list hello",
		a.eventAppend(), a.eventList(), a.eventRecent(), a.eventCount(), a.eventWatch())
}

func (a *app) eventAppend() *cobra.Command {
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
		Args: one("process id"),
	}
	cmd.Flags().StringVar(&request.EventType, "type", "", "event `type`")
	a.bindForm(cmd.Flags(), &request.Payload, "payload", "event payload, as `JSON`")
	cmd.Flags().StringVar(&replay.Key, "replay-key", "", "idempotency `key` of the append")
	require(cmd, "type", "payload")
	fence := bindFence(cmd)
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if cmd.Flags().Changed("replay-key") {
			request.Replay = &replay
		}
		return a.showAppended(s.AppendEvent(ctx, args[0], request, fence.fence(cmd)))
	})
	return cmd
}

func (a *app) eventList() *cobra.Command {
	var after uint64
	cmd := &cobra.Command{
		Use:   "list ID",
		Short: "List the events of a process",
		Long:  "Lists the events of a process in sequence order, from the beginning or after --after.",
		Example: `  holdfast event list hello
  holdfast event list hello --after 10 --output json`,
		Args: one("process id"),
	}
	cmd.Flags().Uint64Var(&after, "after", 0, "only events after this `sequence` number")
	earlier := cmd.Flags().Bool("earlier", false, "list the events of the previous generation, before the last continue or restart")
	cmd.MarkFlagsMutuallyExclusive("after", "earlier")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		return a.showEvents(collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			if *earlier {
				return s.EarlierEvents(ctx, args[0], page)
			}
			return s.EventsAfter(ctx, args[0], after, page)
		}))
	})
	return cmd
}

func (a *app) eventRecent() *cobra.Command {
	var limit uint64
	cmd := &cobra.Command{
		Use:     "recent ID",
		Short:   "List the latest events of a process",
		Long:    "Lists the latest events of a process, oldest first.",
		Example: "  holdfast event recent hello\n  holdfast event recent hello --limit 1 --output json",
		Args:    one("process id"),
	}
	cmd.Flags().Uint64Var(&limit, "limit", 10, "maximum `number` of events")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		return a.showEvents(collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return s.RecentEvents(ctx, args[0], limit, page)
		}))
	})
	return cmd
}

func (a *app) eventCount() *cobra.Command {
	var eventType string
	var through uint64
	cmd := &cobra.Command{
		Use:   "count ID --type TYPE",
		Short: "Count the events of a type",
		Long: `Counts the events of one type, optionally up to and including a sequence number. The count
is 0 for a type that never occurred, whether or not it is declared.`,
		Example: "  holdfast event count hello --type progress\n  holdfast event count hello --type progress --through 10 --output json",
		Args:    one("process id"),
	}
	cmd.Flags().StringVar(&eventType, "type", "", "event `type`")
	cmd.Flags().Uint64Var(&through, "through", 0, "only events up to and including this `sequence` number (default all)")
	require(cmd, "type")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if !cmd.Flags().Changed("through") {
			through = math.MaxUint64
		}
		count, err := s.CountEventsThrough(ctx, args[0], eventType, through)
		if err != nil {
			return err
		}
		return a.emit(count, func(t *table) { t.line(number(count)) })
	})
	return cmd
}

func (a *app) showAppended(result registry.ProcessEventAppendResult, err error) error {
	if err != nil {
		return err
	}
	return a.emit(result, func(t *table) {
		event := result.Event
		t.row("process", event.ProcessID)
		t.row("sequence", number(event.Sequence))
		t.row("type", event.EventType)
		t.row("payload", compact(event.Payload))
		t.fact("replay key", event.ReplayKey)
		t.row("occurred", atTime(event.OccurredAtMs))
		if delivery := result.WakeDelivery; delivery != nil {
			t.row("wakes", delivery.TargetScopeID)
			t.row("wake id", delivery.WakeID)
		}
	})
}

func (a *app) showEvents(events []registry.ProcessEvent, err error) error {
	if err != nil {
		return err
	}
	return a.emit(events, func(t *table) {
		if len(events) == 0 {
			t.line("no events")
			return
		}
		t.row("SEQUENCE", "OCCURRED", "TYPE", "REPLAY KEY", "PAYLOAD")
		for _, event := range events {
			t.row(eventCells(event)...)
		}
	})
}

func eventCells(event registry.ProcessEvent) []string {
	payload := compact(event.Payload)
	if event.Large != nil {
		payload += " " + largeEventText(&event)
	}
	return []string{number(event.Sequence), atTime(event.OccurredAtMs), event.EventType, cmp.Or(event.ReplayKey, "-"), payload}
}
