// Command jepsen is a Jepsen-style harness. It injects faults into a cluster of real node processes
// and checks the clients' history against Holdfast's guarantees. See
// docs/design/fault-injection.md.
//
//	go run ./jepsen run --time 30s --workload mixed --nemesis kill,pause,partition --seed 7
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/jepsen/listener"
	"github.com/holdfast-registry/holdfast/jepsen/run"
	"github.com/holdfast-registry/holdfast/jepsen/teller"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/jepsen/workflows"
)

func main() {
	ctx, restore := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, restore)
	os.Exit(execute(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

// execute runs the command and returns its exit code: 1 if a guarantee was violated, and 2 if the
// run was inconclusive.
func execute(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	root := &cobra.Command{
		Use: "jepsen", Short: "Inject faults into real clusters and check the resulting histories",
		SilenceErrors: true, SilenceUsage: true,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	root.AddCommand(runCommand(), checkCommand(), soakCommand(), simulateCommand(), mutantsCommand(), lookCommand())
	root.AddCommand(workerCommand(), tellerCommand(), listenerCommand(), workflowsCommand(), soakWorkerCommand())
	for _, cmd := range root.Commands() {
		cmd.Flags().VisitAll(func(flag *pflag.Flag) { flag.Value = config.Decimal(flag.Value) })
	}
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	if err := root.ExecuteContext(ctx); err != nil {
		fmt.Fprintln(stderr, "jepsen:", err)
		if errors.Is(err, errViolated) {
			return 1
		}
		return 2
	}
	return 0
}

func workerCommand() *cobra.Command {
	return &cobra.Command{
		Use: run.WorkerCommand, Short: "Run a worker process (started by the harness)", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return worker.Run(cmd.Context(), os.Stdin, cmd.OutOrStdout())
		},
	}
}

func listenerCommand() *cobra.Command {
	return &cobra.Command{
		Use: run.ListenerCommand, Short: "Run a worker of the conversations (started by the harness)", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return listener.Run(cmd.Context(), cmd.OutOrStdout()) },
	}
}

func workflowsCommand() *cobra.Command {
	return &cobra.Command{
		Use: run.WorkflowsCommand + " ROLE", Short: "Run a worker or client of the workflows (started by the harness)", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return workflows.Run(cmd.Context(), args[0], os.Stdin, cmd.OutOrStdout())
		},
	}
}

func tellerCommand() *cobra.Command {
	return &cobra.Command{
		Use: run.TellerCommand + " DRIVER", Short: "Run a process of the bank (started by the harness)", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return teller.Run(cmd.Context(), args[0], os.Stdin, cmd.OutOrStdout())
		},
	}
}
