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

func (g *group) clusterResetClock() *cobra.Command {
	return g.resetsClock(&cobra.Command{Use: "reset-clock"})
}

// clusterMendClock returns the hidden alias of reset-clock. It is a command of its own, rather than
// a cobra alias, so that the API lists include it.
func (g *group) clusterMendClock() *cobra.Command {
	return g.resetsClock(&cobra.Command{Use: "mend-clock", Hidden: true})
}

func (g *group) resetsClock(cmd *cobra.Command) *cobra.Command {
	var yes bool
	cmd.Short = "Reset a cluster clock that is ahead of the nodes' clocks"
	cmd.Long = `The cluster clock timestamps processes and decides when they can be pruned. It follows the
system clocks of a majority of nodes and never moves backward on its own. If those clocks
jumped ahead and were then corrected, it stays ahead and "process prune" is rejected.

This command shows the clocks, asks for confirmation, and resets the cluster clock to the
majority's time. A clock that is not ahead is left unchanged. Leases, revisions and fencing
tokens do not depend on it. Records with future timestamps keep them, and can be pruned
once that time has passed.`
	cmd.Example = "  holdfast cluster reset-clock\n  holdfast cluster reset-clock --yes --output json"
	cmd.Args = cobra.NoArgs
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !yes && !g.term.Interactive() {
			return ui.CannotConfirm("reset the clock")
		}
		if !yes {
			status, err := remote.Get(g.conn, cmd, awaitLeader)
			if err != nil {
				return err
			}
			question := clocksText(&status) + "This resets the cluster clock to the time of a majority of nodes.\nType yes to continue: "
			if err := g.term.Confirm(cmd.Context(), question, ui.NotConfirmed("not confirmed; the clock was not changed")); err != nil {
				return err
			}
		}
		return g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			var answer registry.AnswerInfo
			err := s.MendClock(registry.WithAnswerInfo(ctx, &answer))
			return g.term.EmitResult(struct {
				ClockMs uint64 `json:"clock_ms"`
			}{answer.ClockMs}, err, func(t *ui.Table) { t.Row("cluster clock", ui.Time(answer.ClockMs)) })
		})(cmd, args)
	}
	return cmd
}

// clocksText lists each node's system clock, followed by the cluster clock.
func clocksText(status *registry.ClusterStatus) string {
	text, clusterMs := "", uint64(0)
	for _, m := range status.Members {
		clusterMs = max(clusterMs, m.ClockMs)
		if m.Error != "" {
			text += fmt.Sprintf("%-12s unreachable\n", m.ID)
			continue
		}
		text += fmt.Sprintf("%-12s %s\n", m.ID, time.UnixMilli(int64(m.WallMs)).UTC().Format(time.RFC3339))
	}
	return text + fmt.Sprintf("%-12s %s\n", "cluster", time.UnixMilli(int64(clusterMs)).UTC().Format(time.RFC3339))
}
