package cli

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
)

// child is the command of lease hold.
type child struct {
	// process is the command, or on Unix its guard.
	process *exec.Cmd
	// group: the command leads its own process group, and signals go to the whole
	// group. Otherwise it is in that of the terminal.
	group bool
	ended chan error
	link  guardLink
}

// startChild starts a command with its lease in the environment.
func (a *app) startChild(command []string, lease registry.ProcessLease) (*child, error) {
	c := &child{group: !a.interactive(), ended: make(chan error, 1)}
	if err := c.prepare(command); err != nil {
		return nil, fmt.Errorf("run the command: %w", err)
	}
	c.process.Stdin, c.process.Stdout, c.process.Stderr = a.stdin, a.stdout, a.stderr
	c.process.Env = append(os.Environ(),
		"HOLDFAST_ADDRS="+strings.Join(a.addrs, ","),
		"HOLDFAST_TLS_CA="+a.tls.CA,
		"HOLDFAST_TLS_CERT="+a.tls.Cert,
		"HOLDFAST_TLS_KEY="+a.tls.Key,
		"HOLDFAST_TOKEN_FILE="+a.tokenFile,
		"HOLDFAST_PROCESS_ID="+lease.ProcessID,
		"HOLDFAST_FENCING_TOKEN="+number(lease.FencingToken),
		"HOLDFAST_LEASE_TOKEN="+lease.LeaseToken)
	if err := c.start(); err != nil {
		return nil, fmt.Errorf("run the command: %w", err)
	}
	go func() { c.ended <- c.wait() }()
	return c, nil
}

// await waits for the end of the child and forwards signals to it. If the lease
// is lost, it ends the child and all that it started. It returns the exit code, or why
// the lease was lost.
func (c *child) await(lease *client.Lease, signals <-chan os.Signal) (code int, lost error) {
	kill := time.NewTimer(0)
	kill.Stop()
	defer kill.Stop()
	defer c.kill()
	leaseLost := lease.Lost()
	for {
		select {
		case s := <-signals:
			if c.group || !fromTerminal(s) {
				_ = c.process.Process.Signal(s) // it may have ended
			}
		case <-leaseLost:
			leaseLost, lost = nil, lease.Err()
			c.terminate()
			kill.Reset(lease.TrustLeft())
		case <-kill.C:
			c.kill()
		case err := <-c.ended:
			if lost != nil {
				return 0, lost
			}
			return exitCode(c.process.ProcessState, err), nil
		}
	}
}

// exitCode returns the code that a shell would return.
func exitCode(state *os.ProcessState, err error) int {
	if signal, ok := killedBy(state); ok {
		return 128 + signal
	}
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		// The command succeeded, but its output could not be copied.
		return exitError
	}
	return state.ExitCode()
}
