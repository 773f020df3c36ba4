package outboxcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) status() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the relay and the backlog of each outbox",
		Long: `Shows each outbox as the cluster sees it: its database, its relay, the rows that are waiting, and
the age of the oldest (the lag). The figures are those of the relay's last report, so they do not
grow while no relay is working. Waiting and rejected rows are counted up to 100,000.`,
		Example: "  holdfast outbox status\n  holdfast outbox status --output json",
		Args:    cobra.NoArgs,
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			outboxes, err := s.ListOutboxes(ctx)
			if outboxes == nil {
				outboxes = []registry.Outbox{} // JSON has no null for it
			}
			return g.term.EmitResult(outboxes, err, func(t *ui.Table) {
				if len(outboxes) == 0 {
					t.Line("no outboxes; to start one: " + g.term.Program + " outbox run --from sqlite:app.db")
				}
				for i := range outboxes {
					if i > 0 {
						t.Line("")
					}
					statusRows(t, &outboxes[i])
				}
			})
		}),
	}
}

func statusRows(t *ui.Table, o *registry.Outbox) {
	relay := o.Holder
	if relay == "" {
		relay = fmt.Sprintf("none is working; these figures were reported %v ago", seconds(o.IdleMs))
	}
	waiting := ui.Count(int(o.Backlog.Rows), "row")
	if o.Backlog.Delayed > 0 {
		waiting += fmt.Sprintf(", %d delayed by a quota", o.Backlog.Delayed)
	}
	rejected := ui.Count(int(o.Backlog.Rejected), "row")
	if o.Backlog.Rejected > 0 {
		rejected += ": see the table holdfast_outbox_rejected"
	}
	t.Row("outbox", o.Name)
	t.Row("database", o.Description)
	t.Row("relay", relay)
	t.Fact("last error", o.Backlog.Problem)
	t.Row("accepted", ui.Count(int(o.Accepted), "row"))
	t.Row("waiting", waiting)
	t.Row("lag", seconds(o.Backlog.LagMs).String())
	t.Row("rejected", rejected)
}

func seconds(ms uint64) time.Duration {
	return (time.Duration(ms) * time.Millisecond).Round(time.Second)
}

func (g *group) drop() *cobra.Command {
	var yes, force bool
	cmd := &cobra.Command{
		Use:   "drop NAME",
		Short: "Remove an outbox from the cluster",
		Long: `Removes an outbox that is no longer used, with its metrics and its receipts. Stop its relays
first: the command exits with 3 while one holds the lease. The database and the jobs are not
changed.

An unconfirmed receipt belongs to a row that has been delivered, but may still be in the database.
Without the receipt, a later relay would deliver that row again, so the command fails unless you
pass --force. To confirm the receipts, run the relay once more, and stop it with SIGTERM.`,
		Example: "  holdfast outbox drop shop\n  holdfast outbox drop shop --yes",
		Args:    cmdline.One("outbox name"),
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	cmd.Flags().BoolVar(&force, "force", false, "discard unconfirmed receipts, if no relay will use the database again")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := rules.ValidateOutboxName("NAME", args[0]); err != nil {
			return cmdline.BadFlag("NAME", err)
		}
		if !yes && !g.term.Interactive() {
			return ui.CannotConfirm("drop the outbox")
		}
		outboxes, err := remote.Get(g.conn, cmd, remote.Server.ListOutboxes)
		if err != nil {
			return err
		}
		at := slices.IndexFunc(outboxes, func(o registry.Outbox) bool { return o.Name == args[0] })
		if at < 0 {
			return g.term.Emit(registry.Outbox{Name: args[0]}, ui.Message("there is no outbox "+args[0]))
		}
		o := outboxes[at]
		if o.Holder != "" {
			return registry.Errorf(registry.CodeBusy, registry.Fields{Field: FieldOutbox, Detail: o.Name},
				"the relay %s holds the lease of the outbox `%s`: stop all its relays first", o.Holder, o.Name)
		}
		if o.Unconfirmed > 0 && !force {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--force"},
				"the outbox `%s` has %s, without which a later relay may deliver rows twice: run its relay once more and stop it with SIGTERM, or pass --force if no relay will use the database again",
				o.Name, ui.Count(int(o.Unconfirmed), "unconfirmed receipt"))
		}
		if !yes {
			question := ui.OneLine(fmt.Sprintf("Drop the outbox %s of %s? Type yes to confirm: ", o.Name, o.Description))
			if err := g.term.Confirm(cmd.Context(), question, errors.New("not confirmed: the outbox still exists")); err != nil {
				return err
			}
		}
		return g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			return g.term.EmitResult(o, s.DropOutbox(ctx, o.Name), ui.Message("dropped outbox "+o.Name))
		})(cmd, args)
	}
	return cmd
}

// FieldOutbox is the field of errors about an outbox. Their detail is its name.
const FieldOutbox = "outbox"
