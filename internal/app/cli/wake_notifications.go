package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) wakeCommand() *cobra.Command {
	return noun("wake", "List and acknowledge the wakes of a process",
		`A wake is a notification that events of certain types deliver to a session scope. A consumer
lists the pending wakes of a process, acts on them, and acknowledges each one.`,
		"  holdfast wake list hello\n  holdfast wake ack hello --sequence 4",
		a.wakeList(), a.wakeAck())
}

func (a *app) wakeList() *cobra.Command {
	var after uint64
	cmd := &cobra.Command{
		Use:   "list ID",
		Short: "List unacknowledged wakes",
		Long: `Lists the events of a process that carry an unacknowledged wake, in sequence order, from the
beginning or after --after. Wakes without a target are included.`,
		Example: "  holdfast wake list hello\n  holdfast wake list hello --after 10 --output json",
		Args:    one("process id"),
	}
	cmd.Flags().Uint64Var(&after, "after", 0, "only events after this `sequence` number")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		events, err := collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return s.WakeEventsAfter(ctx, args[0], after, page)
		})
		if err != nil {
			return err
		}
		return a.emit(events, func(t *table) {
			if len(events) == 0 {
				t.line("no pending wakes")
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
		Short: "Acknowledge a wake",
		Long: `Permanently marks the wake of an event as consumed, for all sessions. The command is
idempotent, and the event need not exist yet.`,
		Example: "  holdfast wake ack hello --sequence 4",
		Args:    one("process id"),
	}
	cmd.Flags().Uint64Var(&sequence, "sequence", 0, "`sequence` number of the event")
	require(cmd, "sequence")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if err := s.AckWake(ctx, args[0], sequence); err != nil {
			return err
		}
		return a.emit(ack{args[0], sequence}, func(t *table) {
			t.line(oneLine("acknowledged the wake of event " + number(sequence) + " of " + args[0]))
		})
	})
	return cmd
}
