package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

// pool controls the worker subprocesses, by name.
type pool struct {
	workers map[string]*subprocess
	// lines receives the workers' output until enough is closed.
	lines  chan string
	enough chan struct{}
}

// subprocess is one worker: this binary, started again.
type subprocess struct {
	command *exec.Cmd
	// read is closed when all of its output has been relayed.
	read chan struct{}
}

// wait waits for the worker to exit.
func (w *subprocess) wait() error {
	<-w.read
	return w.command.Wait()
}

func startPool(ctx context.Context, size int, args ...string) (*pool, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	p := &pool{workers: make(map[string]*subprocess), lines: make(chan string), enough: make(chan struct{})}
	for i := range size {
		name := fmt.Sprintf("worker-%d", i+1)
		w := &subprocess{exec.CommandContext(ctx, program, append(args, "--name", name)...), make(chan struct{})}
		w.command.Stderr = os.Stderr
		stdout, err := w.command.StdoutPipe()
		if err == nil {
			err = w.command.Start()
		}
		if err != nil {
			close(p.enough)
			p.kill()
			return nil, err
		}
		p.workers[name] = w
		go func() {
			defer close(w.read)
			p.relay(bufio.NewScanner(stdout))
		}()
	}
	return p, nil
}

// relay prints a worker's output and forwards it to lines.
func (p *pool) relay(stdout *bufio.Scanner) {
	for stdout.Scan() {
		fmt.Println(stdout.Text())
		select {
		case p.lines <- stdout.Text():
		case <-p.enough:
		}
	}
}

// killBusyWorker kills the first worker that reports sending an email, which takes seconds. It then
// reaps the worker, because the others would not consider a zombie dead.
func (p *pool) killBusyWorker(ctx context.Context) (victim, email string, err error) {
	if victim, email, err = p.awaitSending(ctx); err == nil {
		err = p.workers[victim].command.Process.Kill()
	}
	close(p.enough)
	if err == nil {
		_ = p.workers[victim].wait()
		delete(p.workers, victim)
	}
	return victim, email, err
}

func (p *pool) awaitSending(ctx context.Context) (name, email string, err error) {
	for {
		select {
		case line := <-p.lines:
			name, said, _ := strings.Cut(line, ": sends ")
			if email, _, found := strings.Cut(said, ","); found {
				return name, email, nil
			}
		case <-ctx.Done():
			return "", "", errors.New("no worker sent anything")
		}
	}
}

// stop shuts the workers down gracefully.
func (p *pool) stop() error {
	for _, w := range p.workers {
		if err := w.command.Process.Signal(syscall.SIGTERM); err != nil {
			return err
		}
	}
	for name, w := range p.workers {
		delete(p.workers, name)
		if err := w.wait(); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// kill terminates the remaining workers.
func (p *pool) kill() {
	for _, w := range p.workers {
		_ = w.command.Process.Kill()
		_ = w.wait()
	}
}
