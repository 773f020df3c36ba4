// Package queuecmd has the commands queue and limit.
package queuecmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

type group struct {
	term *ui.Terminal
	conn *remote.Connector
}

func Queue(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	cmd := &cobra.Command{
		Use:   "queue",
		Short: "Show queue depth by job kind; pause or resume a kind",
		Long: `Counts unfinished processes, except locks, by kind:

  QUEUED     can be dispatched now; in JSON, ready
  RUNNING    leased to a worker
  WAITING    waiting for a timer, an event or another process, or throttled
  FAILING    their last attempt failed, or a step is being retried
  THROTTLED  waiting only because of a limit or a pause

"job list --stuck" lists the failing ones, and "job get" shows the step and the error.
Kinds that no worker has asked for are named below the table. The table ends after 1,000 kinds.`,
		Example: "  holdfast queue\n  holdfast queue --output json\n  holdfast queue pause email",
		Args:    cobra.NoArgs,
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			var answer registry.AnswerInfo
			counts, err := s.WorkCounts(registry.WithAnswerInfo(ctx, &answer))
			if err != nil {
				return err
			}
			if len(counts) == registry.MaxWorkCounts {
				// On stderr, so that readers of the JSON see it too.
				defer fmt.Fprintf(g.term.Stderr, "holdfast: only the first %d kinds are shown; for any other, run: %s job list --kind KIND\n", len(counts), g.term.Program)
			}
			return g.term.Emit(counts, func(t *ui.Table) {
				defer pauseLines(ctx, t, s, answer.ClockMs)
				if len(counts) == 0 {
					t.Line("the queue is empty")
					return
				}
				t.Row("KIND", "QUEUED", "RUNNING", "WAITING", "FAILING", "OLDEST QUEUED", "THROTTLED")
				for _, c := range counts {
					oldest := "-"
					if c.Ready > 0 {
						oldest = ui.Since(c.OldestReadyMs, answer.ClockMs)
					}
					t.Row(c.Kind, ui.Number(c.Ready), ui.Number(c.Running), ui.Number(c.Waiting), ui.Number(c.Failing), oldest, ui.Number(c.HeldBack))
				}
				jobtext.UnservedLines(t, jobtext.UnservedKinds(ctx, s))
			})
		}),
	}
	cmd.AddCommand(g.queuePause(), g.queueResume())
	return cmd
}
