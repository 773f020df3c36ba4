package eventcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

func Wake(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	return cmdline.Noun("wake", "List and acknowledge the wakes of a process",
		`A wake is a notification that events of certain types deliver to a session scope. A consumer
lists the pending wakes of a process, acts on them, and acknowledges each one.`,
		"  holdfast wake list hello\n  holdfast wake ack hello --sequence 4",
		g.wakeList(), g.wakeAck())
}

func (g *group) wakeList() *cobra.Command {
	var after uint64
	cmd := &cobra.Command{
		Use:   "list ID",
		Short: "List unacknowledged wakes",
		Long: `Lists the events of a process that carry an unacknowledged wake, in sequence order, from the
beginning or after --after. Wakes without a target are included.`,
		Example: "  holdfast wake list hello\n  holdfast wake list hello --after 10 --output json",
		Args:    cmdline.One("process id"),
	}
	cmd.Flags().Uint64Var(&after, "after", 0, "only events after this `sequence` number")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		events, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return s.WakeEventsAfter(ctx, args[0], after, page)
		})
		return g.term.EmitResult(events, err, func(t *ui.Table) {
			t.Header(len(events), "no pending wakes", "SEQUENCE", "OCCURRED", "TYPE", "DEDUPE KEY", "INPUT")
			for _, event := range events {
				wake := event.Semantics.Wake
				t.Row(ui.Number(event.Sequence), ui.Time(event.OccurredAtMs), event.EventType, wake.DedupeKey, wake.Input)
			}
		})
	})
	return cmd
}

type ack struct {
	ProcessID string `json:"process_id"`
	Sequence  uint64 `json:"sequence"`
}

func (g *group) wakeAck() *cobra.Command {
	var sequence uint64
	cmd := &cobra.Command{
		Use:   "ack ID --sequence NUMBER",
		Short: "Acknowledge a wake",
		Long: `Permanently marks the wake of an event as consumed, for all sessions. The command is
idempotent, and the event need not exist yet.`,
		Example: "  holdfast wake ack hello --sequence 4",
		Args:    cmdline.One("process id"),
	}
	cmd.Flags().Uint64Var(&sequence, "sequence", 0, "`sequence` number of the event")
	cmdline.Require(cmd, "sequence")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		err := s.AckWake(ctx, args[0], sequence)
		return g.term.EmitResult(ack{args[0], sequence}, err, ui.Message("acknowledged the wake of event "+ui.Number(sequence)+" of "+args[0]))
	})
	return cmd
}
