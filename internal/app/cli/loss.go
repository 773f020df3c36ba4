package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) clusterAcceptLoss() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "accept-loss",
		Short: "Go on although acknowledged writes are lost",
		Long: `When data folders come back from old copies, a cluster can lose writes that it had
acknowledged. Clients that have seen them get no work then (HistoryLost): they may have
done some that the cluster knows nothing of.

This shows what clients have seen, asks, and has them served again. Revisions and fencing
tokens go on above all that were given. The lost writes do not come back: first look for
a data folder that has them. If nothing is lost, nothing is changed.`,
		Example: "  holdfast cluster accept-loss\n  holdfast cluster accept-loss --yes --output json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !yes && !a.interactive() {
			return wrongUsage("--yes", "there is nobody to be asked, since stdin is no terminal: give --yes to accept the loss without a question")
		}
		var lost registry.MissingWrites
		if err := a.calls(func(ctx context.Context, s server, _ []string) error {
			status, err := awaitLeader(ctx, s)
			lost = status.Missing()
			return err
		})(cmd, args); err != nil {
			return err
		}
		if lost.Revision == 0 {
			nothing := lossAnswer{}
			return a.emit(nothing, nothing.rows)
		}
		if !yes {
			agreed, err := a.ask(cmd.Context(), fmt.Sprintf("`%s` has seen revision %d, which the cluster has lost. Clients know of it since %s.\n"+
				"This goes on without the lost writes, and gives such clients work again.\nType yes to go on: ",
				lost.OwnerID, lost.Revision, time.UnixMilli(int64(lost.SinceMs)).UTC().Format(time.RFC3339)))
			if err != nil {
				return err
			}
			if !agreed {
				return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--yes"}, "the loss was not accepted, because the answer was not yes")
			}
		}
		return a.calls(func(ctx context.Context, s server, _ []string) error {
			var answer registry.AnswerInfo
			if err := s.AcceptLoss(registry.WithAnswerInfo(ctx, &answer)); err != nil {
				return err
			}
			accepted := lossAnswer{true, answer.Revision}
			return a.emit(accepted, accepted.rows)
		})(cmd, args)
	}
	return cmd
}

// lossAnswer tells whether there was a loss to accept, and from where revisions go on.
type lossAnswer struct {
	Accepted bool   `json:"accepted"`
	Revision uint64 `json:"revision,omitempty"`
}

func (l lossAnswer) rows(t *table) {
	if !l.Accepted {
		t.row("lost writes", "no client has seen any, so nothing was changed")
		return
	}
	t.row("lost writes", "accepted")
	t.row("revisions go on from", number(l.Revision))
}
