package cli

import (
	"cmp"
	"context"
	"math"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) eventCommand() *cobra.Command {
	return noun("event", "Append to the event log of a process, and read it",
		"Every process has an event log: sequences 1, 2, 3 and so on, append only.",
		"  holdfast event append hello --type progress --payload '{\"done\":1}'\n  holdfast event list hello",
		a.eventAppend(), a.eventList(), a.eventRecent(), a.eventCount(), a.eventWatch())
}

func (a *app) eventAppend() *cobra.Command {
	var request registry.ProcessEventAppendRequest
	var replay registry.Replay
	cmd := &cobra.Command{
		Use:   "append ID --type TYPE --payload JSON",
		Short: "Append one event",
		Long: `Appends one event of a type that the process declares, and shows it as it is
stored. With --replay-key it can be repeated: an event that is stored under the
key with the same type and payload is shown instead of a second one. Terminal
events and process.cancel_requested need a key.

With --lease-token and --fencing-token the event is stored only while that lease
is the current one; otherwise the append is refused with Fenced.`,
		Example: `  holdfast event append hello --type progress --payload '{"done":1}'
  holdfast event append hello --type progress --payload @payload.json --replay-key step-1
  holdfast event append hello --type progress --payload '{"done":2}' --lease-token 5f0c --fencing-token 7`,
		Args: one("process id"),
	}
	cmd.Flags().StringVar(&request.EventType, "type", "", "the event `type`")
	a.bindForm(cmd.Flags(), &request.Payload, "payload", "the payload, as `JSON`")
	cmd.Flags().StringVar(&replay.Key, "replay-key", "", "the `key` that makes the append repeatable")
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
		Long:  "Lists the events of a process in the order of their sequences, from the first one or from what follows --after.",
		Example: `  holdfast event list hello
  holdfast event list hello --after 10 --output json`,
		Args: one("process id"),
	}
	cmd.Flags().Uint64Var(&after, "after", 0, "only events with a greater sequence than this `number`")
	earlier := cmd.Flags().Bool("earlier", false, "the events of the life from which the process went on")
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
		Short:   "List the last events of a process",
		Long:    "Lists the last events of a process, the newest at the end.",
		Example: "  holdfast event recent hello\n  holdfast event recent hello --limit 1 --output json",
		Args:    one("process id"),
	}
	cmd.Flags().Uint64Var(&limit, "limit", 10, "at most this `number` of events")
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
		Long: `Counts the events of one type, all of them or up to and including a sequence. A
type that never occurred counts 0, declared or not.`,
		Example: "  holdfast event count hello --type progress\n  holdfast event count hello --type progress --through 10 --output json",
		Args:    one("process id"),
	}
	cmd.Flags().StringVar(&eventType, "type", "", "the event `type`")
	cmd.Flags().Uint64Var(&through, "through", 0, "only events up to and including this sequence, a `number` (default all)")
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
	return []string{number(event.Sequence), atTime(event.OccurredAtMs), event.EventType, cmp.Or(event.ReplayKey, "-"), compact(event.Payload)}
}

func (a *app) wakeCommand() *cobra.Command {
	return noun("wake", "Read the wakes of a process, and mark them as consumed",
		`Events of some types wake a session. Who consumes the wakes of a process reads
those that are left, acts, and acks each.`,
		"  holdfast wake list hello\n  holdfast wake ack hello --sequence 4",
		a.wakeList(), a.wakeAck())
}

func (a *app) wakeList() *cobra.Command {
	var after uint64
	cmd := &cobra.Command{
		Use:   "list ID",
		Short: "List the wakes that nobody acked",
		Long: `Lists the events of a process that carry a wake and are not acked, in the order of
their sequences, from the first one or from what follows --after. Wakes that had
no target are among them.`,
		Example: "  holdfast wake list hello\n  holdfast wake list hello --after 10 --output json",
		Args:    one("process id"),
	}
	cmd.Flags().Uint64Var(&after, "after", 0, "only events with a greater sequence than this `number`")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		events, err := collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return s.WakeEventsAfter(ctx, args[0], after, page)
		})
		if err != nil {
			return err
		}
		return a.emit(events, func(t *table) {
			if len(events) == 0 {
				t.line("no wakes are left")
				return
			}
			t.row("SEQUENCE", "OCCURRED", "TYPE", "DEDUPE KEY", "INPUT")
			for _, event := range events {
				wake := event.Semantics.Wake
				t.row(number(event.Sequence), atTime(event.OccurredAtMs), event.EventType, wake.DedupeKey, wake.Input)
			}
		})
	})
	return cmd
}

type ack struct {
	ProcessID string `json:"process_id"`
	Sequence  uint64 `json:"sequence"`
}

func (a *app) wakeAck() *cobra.Command {
	var sequence uint64
	cmd := &cobra.Command{
		Use:   "ack ID --sequence NUMBER",
		Short: "Mark a wake as consumed",
		Long: `Marks the wake of an event as consumed, for all sessions, and for good. Doing so
again changes nothing. The event need not be there yet.`,
		Example: "  holdfast wake ack hello --sequence 4",
		Args:    one("process id"),
	}
	cmd.Flags().Uint64Var(&sequence, "sequence", 0, "the event's sequence, a `number`")
	require(cmd, "sequence")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if err := s.AckWake(ctx, args[0], sequence); err != nil {
			return err
		}
		return a.emit(ack{args[0], sequence}, func(t *table) {
			t.line(oneLine("event " + number(sequence) + " of " + args[0] + " wakes nobody any more"))
		})
	})
	return cmd
}
