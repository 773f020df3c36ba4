// Package supervisor runs a command for as long as a lease is held, on behalf of
// "holdfast lease hold" and "holdfast worker run". It terminates the command before the lease can
// pass to another owner.
//
// The command must not outlive a supervisor that is killed or stopped, because nothing would renew
// its lease. On Unix it is therefore started through a guard, a second copy of this binary that kills
// the command when its pipe to the supervisor closes, or the last deadline on that pipe passes:
//
//	supervisor ──pipe──► guard ──► command ──► descendants
//
// On Linux the guard is a subreaper and kills every descendant. On other Unix systems it reaches
// only the command and its process group. Elsewhere there is no guard, and the command keeps
// running.
//
// A binary that calls [Start] must call [RunGuardIfRequested] at the start of main, or of TestMain.
package supervisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"time"
)

// exitFailure is the exit code for a failure of the supervisor or the guard itself.
const exitFailure = 1

// Command describes the command to run.
type Command struct {
	// Args holds the executable and its arguments. It must not be empty.
	Args []string
	// Env holds NAME=value entries that are added to the environment of this process.
	Env            []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// OwnGroup makes the command the leader of a new process group, and sends signals to the whole
	// group. Otherwise the command stays in the caller's group, so that it can use the terminal.
	OwnGroup bool
	// Linger, if positive, extends the supervision to the processes that the command leaves behind.
	// They have this long to exit after the command has, or the whole grace period if the command
	// is being terminated, and are then killed. It requires OwnGroup.
	Linger time.Duration
	// Lease is required. If the supervisor is stopped, the guard sends SIGTERM StopTime before the trust
	// in the lease ends, and kills the command at that end.
	Lease    Lease
	StopTime time.Duration
}

// Lease is the lease under which a command runs.
type Lease interface {
	// Lost is closed when the lease is lost.
	Lost() <-chan struct{}
	// Err reports why the lease was lost.
	Err() error
	// TrustLeft returns the time left until the command must have exited.
	TrustLeft() time.Duration
}

// Process is a command that has been started.
type Process struct {
	// cmd is the guard on Unix, and the command itself elsewhere.
	cmd      *exec.Cmd
	lease    Lease
	ownGroup bool
	exited   chan error
	link     guardLink
	// killedLeftovers and overdue are from the guard's report, and are set before exited receives.
	killedLeftovers, overdue bool
}

// errOverdue is for a lease that was renewed, but too late for the guard.
var errOverdue = errors.New("the command was terminated, because holdfast was suspended until its lease was about to expire")

// ignoredAtStart has the signals that the parent has ignored, as nohup does with SIGHUP. The Go runtime
// reveals that only for SIGHUP and SIGINT, and only until the first [signal.Notify].
var ignoredAtStart = slices.DeleteFunc(slices.Clone(forwardedSignals), func(s os.Signal) bool { return !signal.Ignored(s) })

// RestoreIgnoredSignals ignores the signals that were ignored at the start, which commands then inherit.
func RestoreIgnoredSignals() {
	for _, s := range ignoredAtStart {
		signal.Ignore(s)
	}
}

// NotifySignals relays to c the signals that [Process.Wait] should forward. Undo it with
// [signal.Stop].
func NotifySignals(c chan<- os.Signal) {
	panicOnFatalSignal()
	for _, s := range forwardedSignals {
		if !signal.Ignored(s) {
			signal.Notify(c, s)
		}
	}
}

// Start starts a command. If it succeeds, the caller must call [Process.Wait] or
// [Process.WaitContext]. It is safe for concurrent use.
func Start(command Command) (*Process, error) {
	p := &Process{lease: command.Lease, ownGroup: command.OwnGroup, exited: make(chan error, 1)}
	if err := p.prepare(&command); err != nil {
		return nil, fmt.Errorf("run the command: %w", err)
	}
	p.cmd.Stdin, p.cmd.Stdout, p.cmd.Stderr = command.Stdin, command.Stdout, command.Stderr
	p.cmd.Env = append(os.Environ(), command.Env...)
	if err := p.start(); err != nil {
		return nil, fmt.Errorf("run the command: %w", err)
	}
	go func() { p.exited <- p.wait() }()
	return p, nil
}

// Wait forwards signals to the command until it exits, and returns the exit code that a shell would
// report. After a signal, Wait also waits for the command's descendants. If the lease is lost first,
// Wait sends SIGTERM, kills them all when [Lease.TrustLeft] has elapsed, and returns [Lease.Err].
func (p *Process) Wait(signals <-chan os.Signal) (code int, lost error) {
	var trustOver <-chan time.Time
	defer p.kill()
	leaseLost := p.lease.Lost()
	for {
		select {
		case s := <-signals:
			_ = p.cmd.Process.Signal(s) // it may have exited
		case <-leaseLost:
			leaseLost = nil
			p.terminate()
			trustOver = time.After(p.lease.TrustLeft())
		case <-trustOver:
			p.kill()
		case err := <-p.exited:
			// After a suspension, the exit can be noticed before the loss. Err checks the clock.
			if lost := cmp.Or(p.lease.Err(), p.overdueError()); lost != nil {
				return 0, lost
			}
			return exitCode(p.cmd.ProcessState, err), nil
		}
	}
}

// WaitContext waits for the command to exit, and returns the exit code that a shell would report.
// If ctx is canceled or the lease is lost first, it sends SIGTERM, kills the command and its
// descendants after grace, and returns the reason. The grace period is cut short so that it ends
// before the trust in the lease does.
func (p *Process) WaitContext(ctx context.Context, grace time.Duration) (code int, stopped error) {
	defer p.kill()
	if !canTerminate {
		grace = 0
	}
	canceled, leaseLost := ctx.Done(), p.lease.Lost()
	var graceOver, trustOver <-chan time.Time
	stop := func(reason error) {
		if stopped == nil {
			stopped, graceOver = reason, time.After(grace)
			p.terminate()
		}
	}
	for {
		select {
		case <-canceled:
			canceled = nil
			stop(context.Cause(ctx))
		case <-leaseLost:
			// The last tenth is for the kill to take effect.
			leaseLost, trustOver = nil, time.After(p.lease.TrustLeft()/10*9)
			stop(p.lease.Err())
		case <-graceOver:
			p.kill()
		case <-trustOver:
			p.kill()
		case err := <-p.exited:
			return exitCode(p.cmd.ProcessState, err), cmp.Or(stopped, p.overdueError())
		}
	}
}

// overdueError returns why the guard has terminated the command on its own, or nil.
func (p *Process) overdueError() error {
	if !p.overdue {
		return nil
	}
	return cmp.Or(p.lease.Err(), errOverdue)
}

// KilledLeftovers reports whether processes were killed because they outlasted [Command.Linger].
// Call it after the wait has returned.
func (p *Process) KilledLeftovers() bool { return p.killedLeftovers }

// exitCode returns the code that a shell would report.
func exitCode(state *os.ProcessState, err error) int {
	if signal, ok := killedBy(state); ok {
		return 128 + signal
	}
	if err != nil && !errors.As(err, new(*exec.ExitError)) {
		// The command succeeded, but its output could not be copied.
		return exitFailure
	}
	return state.ExitCode()
}
