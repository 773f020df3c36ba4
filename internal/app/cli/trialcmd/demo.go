//go:build unix

package trialcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/demo"
)

func Demo(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment) *cobra.Command {
	g := &group{term, conn, env}
	worker := ""
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a failover demo: kill a leader and a worker, then check the guarantees",
		Long: `Starts three nodes and three workers as separate processes, in a temporary directory
and on free loopback ports. While jobs are running it kills the leader, and then a
worker. It reports each step, and finishes with the guarantees that it checked. The
demo takes about twenty seconds and cleans up after itself, also on Ctrl-C.

The exit code is 0 if every check passed. With --output json it prints a single
object at the end.`,
		Example: "  holdfast demo\n  holdfast demo --output json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&worker, "worker", "", "run as the demo worker with this `name`")
	cmd.Flag("worker").Hidden = true
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, cancel := context.WithTimeout(cmd.Context(), demo.Timeout)
		defer cancel()
		if worker != "" {
			return demo.RunWorker(ctx, g.conn.Addrs, worker, g.term.Stdout)
		}
		g.term.SurviveClosedStdout() // the demo has a cluster to clean up
		report, err := demo.Run(ctx, func(elapsed time.Duration, line string) {
			if g.term.Format == ui.FormatText {
				fmt.Fprintf(g.term.Stdout, "%5.1f s  %s\n", elapsed.Seconds(), ui.OneLine(line))
			}
		})
		if err != nil {
			return err
		}
		return g.showDemoReport(report)
	}
	return cmd
}

// showDemoReport prints the checks, and returns an error if any of them failed.
func (g *group) showDemoReport(report demo.Report) error {
	failed := 0
	for _, check := range report.Checks {
		if !check.Held {
			failed++
		}
	}
	err := g.term.Emit(report, func(t *ui.Table) {
		t.Line("\nGuarantees checked:")
		for _, check := range report.Checks {
			if check.Held {
				t.Line("  PASS  " + ui.OneLine(check.Promise))
			} else {
				t.Line("  FAIL  " + ui.OneLine(check.Promise+": "+check.Broken))
			}
		}
	})
	if err == nil && failed > 0 {
		err = fmt.Errorf("%d of %d checks failed", failed, len(report.Checks))
	}
	return err
}
