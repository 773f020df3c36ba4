//go:build !unix

package supervisor

import (
	"os"
	"os/exec"
)

// These systems have no process groups and can only kill a process, so there is no guard.

const canTerminate = false

var forwardedSignals = []os.Signal{os.Interrupt}

type guardLink struct{}

// RunGuardIfRequested does nothing on this system.
func RunGuardIfRequested() {}

// panicOnFatalSignal is not needed where SIGQUIT is not forwarded.
func panicOnFatalSignal() {}

func (p *Process) prepare(command *Command) error {
	p.cmd = exec.Command(command.Args[0], command.Args[1:]...)
	return nil
}

func (p *Process) start() error { return p.cmd.Start() }

func (p *Process) wait() error { return p.cmd.Wait() }

func (p *Process) terminate() {}

func (p *Process) kill() { _ = p.cmd.Process.Kill() }

func killedBy(*os.ProcessState) (signal int, ok bool) { return 0, false }
