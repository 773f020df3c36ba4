// Package cli implements the holdfast command: it runs a node (serve) or a local development
// cluster (dev), and provides the client commands for a running cluster. "holdfast --help" lists
// the commands and exit codes.
package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	_ "golang.org/x/crypto/x509roots/fallback"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/supervisor"
)

// memoryPercent is the default soft memory limit (GOMEMLIMIT), as a percentage of available memory.
const memoryPercent = 80

// Main runs the command given by [os.Args] and exits with its exit code.
func Main() {
	// Go exits with 2 after a panic. Here that code means a usage error, after which a service manager
	// does not restart the command, so abort instead. Unlike GOTRACEBACK, this setting is not inherited.
	debug.SetTraceback("crash")
	if os.Getenv("GOTRACEBACK") != "crash" {
		disableCoreDumps()
	}
	supervisor.RunGuardIfRequested()
	if os.Getenv("GOGC") == "" {
		go paceCollector()
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(int64(cluster.AvailableMemory() / 100 * memoryPercent))
	}
	// The first signal starts a graceful shutdown; a second one terminates immediately.
	ctx, restore := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, restore)
	// A notice or log line that has no reader must not end a command halfway.
	stderr := ui.WithoutSIGPIPE(os.Stderr)
	os.Exit(run(ctx, os.Args[1:], os.Stdin, os.Stdout, stderr))
}

// run executes one command line with real clients and nodes, and returns its exit code.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	interactive := func() bool { return ui.IsTerminal(stdin) }
	a := &app{
		term:      ui.Terminal{Program: programName(), Stdin: stdin, Stdout: stdout, Stderr: stderr, Interactive: interactive},
		env:       cmdline.Environment{Lookup: os.LookupEnv},
		dial:      remote.Dial,
		startNode: startNode,
	}
	return a.run(ctx, args)
}
