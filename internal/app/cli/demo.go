//go:build unix

package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/demo"
)

func (a *app) demoCommand() *cobra.Command {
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
	if err := cmd.Flags().MarkHidden("worker"); err != nil {
		panic(err)
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		a.begun = true
		ctx, cancel := context.WithTimeout(cmd.Context(), demo.Timeout)
		defer cancel()
		if worker != "" {
			return demo.RunWorker(ctx, a.addrs, worker, a.stdout)
		}
		report, err := demo.Run(ctx, func(elapsed time.Duration, line string) {
			if a.output == outputText {
				fmt.Fprintf(a.stdout, "%5.1f s  %s\n", elapsed.Seconds(), oneLine(line))
			}
		})
		if err != nil {
			return err
		}
		return a.showDemoReport(report)
	}
	return cmd
}

// showDemoReport prints the checks, and returns an error if any of them failed.
func (a *app) showDemoReport(report demo.Report) error {
	failed := 0
	for _, check := range report.Checks {
		if !check.Held {
			failed++
		}
	}
	err := a.emit(report, func(t *table) {
		t.line("\nGuarantees checked:")
		for _, check := range report.Checks {
			if check.Held {
				t.line("  PASS  " + oneLine(check.Promise))
			} else {
				t.line("  FAIL  " + oneLine(check.Promise+": "+check.Broken))
			}
		}
	})
	if err == nil && failed > 0 {
		err = fmt.Errorf("%d of %d checks failed", failed, len(report.Checks))
	}
	return err
}
