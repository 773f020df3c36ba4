package clustercmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) clusterAcceptLoss() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "accept-loss",
		Short: "Accept the loss of acknowledged writes and resume service",
		Long: `A cluster can lose acknowledged writes when data directories are rolled back to older
copies. Clients that have seen those writes are then given no work (HistoryLost),
because they may have done work that the cluster has no record of.

This command shows what clients have seen, asks for confirmation, and resumes serving
them. Revisions and fencing tokens continue above all that were issued. The lost writes
are not recovered, so first look for a data directory that still has them. If no writes
were lost, nothing changes.`,
		Example: "  holdfast cluster accept-loss\n  holdfast cluster accept-loss --yes --output json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !yes && !g.term.Interactive() {
			return ui.CannotConfirm("accept the loss")
		}
		status, err := remote.Get(g.conn, cmd, awaitLeader)
		if err != nil {
			return err
		}
		lost := status.Missing()
		if lost.Revision == 0 {
			nothing := lossResult{}
			return g.term.Emit(nothing, nothing.rows)
		}
		if !yes {
			question := fmt.Sprintf("`%s` has seen revision %d, which the cluster has lost. Clients have reported the loss since %s.\n"+
				"This continues without the lost writes, and resumes dispatching work to those clients.\nType yes to proceed: ",
				lost.OwnerID, lost.Revision, time.UnixMilli(int64(lost.SinceMs)).UTC().Format(time.RFC3339))
			if err := g.term.Confirm(cmd.Context(), question, ui.NotConfirmed("not confirmed: the loss was not accepted")); err != nil {
				return err
			}
		}
		return g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			var answer registry.AnswerInfo
			err := s.AcceptLoss(registry.WithAnswerInfo(ctx, &answer))
			accepted := lossResult{true, answer.Revision}
			return g.term.EmitResult(accepted, err, accepted.rows)
		})(cmd, args)
	}
	return cmd
}

// lossResult reports whether there was a loss to accept, and the revision to continue from.
type lossResult struct {
	Accepted bool   `json:"accepted"`
	Revision uint64 `json:"revision,omitempty"`
}

func (l lossResult) rows(t *ui.Table) {
	if !l.Accepted {
		t.Row("lost writes", "none reported by any client; nothing changed")
		return
	}
	t.Row("lost writes", "accepted")
	t.Row("revisions continue from", ui.Number(l.Revision))
}
