//go:build unix

package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

// subprocess controls worker a's operating system process.
type subprocess struct {
	command *exec.Cmd
	stdin   io.WriteCloser
	stdout  *bufio.Scanner
}

// startStaleWorker starts this binary again as worker a.
func startStaleWorker(ctx context.Context, args ...string) (*subprocess, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	a := &subprocess{command: exec.CommandContext(ctx, program, args...)}
	a.command.Stderr = os.Stderr
	if a.stdin, err = a.command.StdinPipe(); err != nil {
		return nil, err
	}
	stdout, err := a.command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	a.stdout = bufio.NewScanner(stdout)
	return a, a.command.Start()
}

// awaitLine relays worker a's output up to the first line that contains text.
func (a *subprocess) awaitLine(text string) error {
	for a.stdout.Scan() {
		fmt.Println(a.stdout.Text())
		if strings.Contains(a.stdout.Text(), text) {
			return nil
		}
	}
	return fmt.Errorf("worker a exited before it printed %q", text)
}

// writeOnce tells worker a to write, and waits until the write is rejected.
func (a *subprocess) writeOnce() error {
	if _, err := io.WriteString(a.stdin, "write\n"); err != nil {
		return err
	}
	return a.awaitLine("was rejected")
}

// suspend pauses worker a just before its write, as an overloaded machine might.
func (a *subprocess) suspend() error {
	if err := a.awaitLine("about to write"); err != nil {
		return err
	}
	say("main", "worker a is paused")
	return a.command.Process.Signal(syscall.SIGSTOP)
}

func (a *subprocess) resume() error {
	say("main", "worker a resumes")
	return a.command.Process.Signal(syscall.SIGCONT)
}

// stop closes worker a's stdin and waits for it to exit.
func (a *subprocess) stop() error {
	a.stdin.Close()
	return a.command.Wait()
}

// kill terminates worker a if it has not exited, even while it is paused.
func (a *subprocess) kill() {
	a.command.Process.Kill()
	a.command.Wait()
}
