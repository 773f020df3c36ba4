//go:build unix

package cli

import (
	"encoding/gob"
	"errors"
	"os"
	"os/exec"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// forwardedSignals are those that lease hold forwards to its command.
var forwardedSignals = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2,
}

// fromTerminal tells whether the terminal sends the signal to its whole process
// group. If we forwarded it, the command would get it twice.
func fromTerminal(s os.Signal) bool { return s == syscall.SIGINT || s == syscall.SIGQUIT }

// guardLink is what lease hold has of the guard.
type guardLink struct {
	order guardOrder
	// pid is that of the command.
	pid int
	// lifeline: a byte ends the command by SIGTERM, and its end kills it.
	lifeline *os.File
}

func (c *child) prepare(command []string) error {
	program, err := ownProgram()
	if err != nil {
		return err
	}
	c.link.order.Command = command
	if !c.group {
		c.link.order.Group = syscall.Getpgrp()
	}
	c.process = &exec.Cmd{Path: program, Args: []string{guardName}}
	// Who ends the group of lease hold spares the guard.
	c.process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return nil
}

// start returns when the guard has started the command.
func (c *child) start() error {
	orders, lifeline, err := os.Pipe()
	if err != nil {
		return err
	}
	defer orders.Close()
	answers, reply, err := os.Pipe()
	if err != nil {
		return errors.Join(err, lifeline.Close())
	}
	defer answers.Close()
	c.link.lifeline = lifeline
	err = c.startWith(orders, reply)
	_ = reply.Close()
	if err != nil {
		return errors.Join(err, lifeline.Close())
	}
	var started guardReply
	err = errors.Join(gob.NewEncoder(lifeline).Encode(c.link.order), gob.NewDecoder(answers).Decode(&started))
	if err == nil && started.Error != "" {
		err = errors.New(started.Error)
	}
	if err != nil {
		_ = lifeline.Close()
		_ = c.process.Wait()
	}
	c.link.pid = started.PID
	return err
}

// startWith starts the guard with two files, under numbers that are free: the command
// inherits all that the caller has opened, such as a passphrase on file 3.
func (c *child) startWith(files ...*os.File) error {
	for _, f := range files {
		fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD, firstFreeFD)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		c.process.Args = append(c.process.Args, strconv.Itoa(fd))
	}
	return c.process.Start()
}

// firstFreeFD is above the numbers that people write in shells.
const firstFreeFD = 10

func (c *child) wait() error {
	err := c.process.Wait()
	if _, killed := killedBy(c.process.ProcessState); killed && c.group {
		// Somebody has killed the guard. The kernel kills the command then, and no other.
		_ = syscall.Kill(-c.link.pid, syscall.SIGKILL)
	}
	return err
}

// terminate asks the command to end. What it has started is killed once it has.
func (c *child) terminate() { _, _ = c.link.lifeline.Write([]byte{'T'}) }

// kill kills the command and what it started, unless it has ended.
func (c *child) kill() {
	_ = c.link.lifeline.Close()
	_ = c.process.Process.Signal(syscall.SIGCONT) // somebody may have stopped the guard
}

func killedBy(state *os.ProcessState) (signal int, ok bool) {
	status, ok := state.Sys().(syscall.WaitStatus)
	if !ok || !status.Signaled() {
		return 0, false
	}
	return int(status.Signal()), true
}
