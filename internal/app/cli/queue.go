package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) queueCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "queue",
		Short: "Show queue depth by job kind; pause or resume a kind",
		Long: `Counts unfinished processes by kind:

  READY      can be dispatched now
  RUNNING    leased to a worker
  WAITING    waiting for a timer, an event or another process, or throttled
  FAILING    their last attempt failed, or a step is being retried
  THROTTLED  waiting only because of a limit or a pause

"job list --stuck" lists the failing ones, and "job get" shows the step and the error.
Kinds that no worker has asked for are named below the table. The table ends after 1,000 kinds.`,
		Example: "  holdfast queue\n  holdfast queue --output json\n  holdfast queue pause email",
		Args:    cobra.NoArgs,
		RunE: a.calls(func(ctx context.Context, s server, _ []string) error {
			var answer registry.AnswerInfo
			counts, err := s.WorkCounts(registry.WithAnswerInfo(ctx, &answer))
			if err != nil {
				return err
			}
			if counts == nil {
				counts = []registry.WorkCount{}
			}
			if len(counts) == registry.MaxWorkCounts {
				// On stderr, so that readers of the JSON see it too.
				defer fmt.Fprintf(a.stderr, "holdfast: only the first %d kinds are shown; for any other, run: %s job list --kind KIND\n", len(counts), a.program)
			}
			return a.emit(counts, func(t *table) {
				defer pauseLines(ctx, t, s, answer.ClockMs)
				if len(counts) == 0 {
					t.line("the queue is empty")
					return
				}
				t.row("KIND", "READY", "RUNNING", "WAITING", "FAILING", "OLDEST READY", "THROTTLED")
				for _, c := range counts {
					oldest := "-"
					if c.Ready > 0 {
						oldest = since(c.OldestReadyMs, answer.ClockMs)
					}
					t.row(c.Kind, number(c.Ready), number(c.Running), number(c.Waiting), number(c.Failing), oldest, number(c.HeldBack))
				}
				unservedLines(t, unservedKinds(ctx, s))
			})
		}),
	}
	cmd.AddCommand(a.queuePause(), a.queueResume())
	return cmd
}
