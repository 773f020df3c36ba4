package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) clusterMendClock() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "mend-clock",
		Short: "Set the cluster's clock back to that of its nodes",
		Long: `The cluster has a clock of its own, by which processes are dated and pruned. It
follows the clocks of most nodes and never goes back by itself. If these were set
ahead and are right again, it is still ahead, and "process prune" is refused.

This shows the clocks, asks, and sets the cluster's clock back to that of most nodes.
A clock that is not ahead stays as it is. Leases, revisions and fencing tokens do not
depend on it. What was dated ahead keeps its date, and is pruned when that has passed.`,
		Example: "  holdfast cluster mend-clock\n  holdfast cluster mend-clock --yes --output json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !yes && !a.interactive() {
			return wrongUsage("--yes", "there is nobody to be asked, since stdin is no terminal: give --yes to set the clock without a question")
		}
		if !yes {
			var status registry.ClusterStatus
			if err := a.calls(func(ctx context.Context, s server, _ []string) (err error) {
				status, err = awaitLeader(ctx, s)
				return err
			})(cmd, nil); err != nil {
				return err
			}
			agreed, err := a.ask(cmd.Context(), clocksText(&status)+"This sets the cluster's clock back to that of most nodes.\nType yes to go on: ")
			if err != nil {
				return err
			}
			if !agreed {
				return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--yes"}, "the clock was left as it is, because the answer was not yes")
			}
		}
		return a.calls(func(ctx context.Context, s server, _ []string) error {
			var answer registry.AnswerInfo
			if err := s.MendClock(registry.WithAnswerInfo(ctx, &answer)); err != nil {
				return err
			}
			mended := struct {
				ClockMs uint64 `json:"clock_ms"`
			}{answer.ClockMs}
			return a.emit(mended, func(t *table) { t.row("the cluster's clock", atTime(answer.ClockMs)) })
		})(cmd, args)
	}
	return cmd
}

// clocksText shows the clocks of the nodes and of the cluster.
func clocksText(status *registry.ClusterStatus) string {
	text, clusterMs := "", uint64(0)
	for _, m := range status.Members {
		clusterMs = max(clusterMs, m.ClockMs)
		if m.Error != "" {
			text += fmt.Sprintf("%-12s does not answer\n", m.ID)
			continue
		}
		text += fmt.Sprintf("%-12s %s\n", m.ID, time.UnixMilli(int64(m.WallMs)).UTC().Format(time.RFC3339))
	}
	return text + fmt.Sprintf("%-12s %s\n", "the cluster", time.UnixMilli(int64(clusterMs)).UTC().Format(time.RFC3339))
}
