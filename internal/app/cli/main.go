// Package cli is the program of Holdfast. It runs a development cluster (dev)
// or a node (serve), and has commands for a running cluster.
//
// Exit codes: see "holdfast --help".
package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"github.com/holdfast-registry/holdfast/cluster"
)

// memoryPercent is the part of the memory from which on the heap is collected
// more often.
const memoryPercent = 80

// Main runs the command that the program was started with, and ends it.
func Main() {
	guardIfAsked()
	if os.Getenv("GOGC") == "" {
		go paceCollector()
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(int64(cluster.AvailableMemory() / 100 * memoryPercent))
	}
	// The first signal stops the program cleanly, a second one at once.
	ctx, restore := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, restore)
	os.Exit(run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}

// run returns the exit code.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	a := &app{
		program:   programName(),
		stdin:     stdin,
		stdout:    stdout,
		stderr:    stderr,
		lookupEnv: os.LookupEnv,
		interactive: func() bool {
			file, ok := stdin.(*os.File)
			return ok && isTerminal(file)
		},
		dial:      dialClient,
		startNode: startNode,
	}
	return a.run(ctx, args)
}
