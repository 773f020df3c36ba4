package main

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"slices"
	"time"

	"github.com/spf13/cobra"
)

// environment holds the conditions that apply to all systems alike. They are inherited from a
// process, so bench sets them up by running itself again as a child.
type environment struct {
	// syncDelay is added to every fsync and fdatasync.
	syncDelay time.Duration
	// isolated asks for a network namespace that has only a loopback interface.
	isolated bool
}

// childVariable is set in the child.
const childVariable = "HOLDFAST_BENCH_CHILD"

// within calls run in the environment: directly, or by repeating the command in a child.
func within(cmd *cobra.Command, e environment, run func() error) error {
	if e.syncDelay < 0 {
		return errors.New("--sync-delay must not be negative")
	}
	if e == (environment{}) {
		return run()
	}
	if os.Getenv(childVariable) == "" {
		err := e.runChild(cmd.Context())
		// A child that exits with status 1 has printed its error.
		exit, ok := err.(*exec.ExitError)
		cmd.SilenceErrors = ok && exit.ExitCode() == 1
		return err
	}
	if e.isolated {
		if err := enableLoopback(); err != nil {
			return err
		}
	}
	return run()
}

// loopbackOnly reports whether this process is cut off from other hosts.
func loopbackOnly() bool {
	interfaces, err := net.Interfaces()
	return err == nil && !slices.ContainsFunc(interfaces, func(i net.Interface) bool {
		return i.Flags&net.FlagUp != 0 && i.Flags&net.FlagLoopback == 0
	})
}
