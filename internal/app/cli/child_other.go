//go:build !unix

package cli

import (
	"os"
	"os/exec"
)

// Here are no process groups, and the only signal is to kill. So there is no guard.

var forwardedSignals = []os.Signal{os.Interrupt}

func fromTerminal(os.Signal) bool { return true }

type guardLink struct{}

func guardIfAsked() {}

func (c *child) prepare(command []string) error {
	c.process = exec.Command(command[0], command[1:]...)
	return nil
}

func (c *child) start() error { return c.process.Start() }

func (c *child) wait() error { return c.process.Wait() }

func (c *child) terminate() {}

func (c *child) kill() { _ = c.process.Process.Kill() }

func killedBy(*os.ProcessState) (signal int, ok bool) { return 0, false }
