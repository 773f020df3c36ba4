//go:build unix

package chaos

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

const (
	restartDelay = 500 * time.Millisecond
	// stopTimeout is what Kubernetes leaves a program between SIGTERM and SIGKILL.
	stopTimeout = 30 * time.Second
)

// child is one of the user's commands, with all the processes that it starts.
type child struct {
	command *exec.Cmd
	// ended is closed when err is set.
	ended chan struct{}
	err   error
}

func startChild(words, env []string, log *os.File) (*child, error) {
	c := &child{command: exec.Command(words[0], words[1:]...), ended: make(chan struct{})}
	c.command.Env, c.command.Stdout, c.command.Stderr = env, log, log
	if err := localcluster.Spawn(c.command); err != nil {
		return nil, fmt.Errorf("start %s: %w", words[0], err)
	}
	go func() {
		c.err = c.command.Wait()
		c.signal(syscall.SIGKILL) // as in a container, nothing outlives the first process
		close(c.ended)
	}()
	return c, nil
}

// signal goes to the process group, since a worker may be started by a script.
func (c *child) signal(s syscall.Signal) {
	if !isClosed(c.ended) {
		_ = syscall.Kill(-c.command.Process.Pid, s) // it may just have ended
	}
}

// wait kills the child when the context ends.
func (c *child) wait(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { c.signal(syscall.SIGKILL) })()
	<-c.ended
	return c.err
}

// workerProcess is a worker while it runs. The lock of the round guards it.
type workerProcess struct {
	*worker
	*child
	// id names it at the proxy and in its URLs.
	id string
	// struck is set during a fault, and stopped if the kit ends it.
	struck, stopped bool
}

// supervise keeps one copy of the worker running, as systemd or Kubernetes would.
func (d *round) supervise(ctx context.Context, index int) {
	for start := 1; ; start++ {
		w, err := d.startWorker(index, start)
		if err != nil {
			d.fail(err)
			return
		}
		_ = w.wait(ctx)
		exit, early := w.command.ProcessState.String(), false
		d.locked(func(h *history) {
			w.to = d.now()
			if !w.stopped && ctx.Err() == nil {
				w.exit, early = exit, !h.anyGrant() && (!w.command.ProcessState.Success() && start > 2)
			}
		})
		// A worker may end because its jobs are not there yet, but not with an error again and again.
		if early && d.baseline == nil {
			goal := "claims a job"
			if d.Locks {
				goal = "acquires a lock"
			}
			d.fail(fmt.Errorf("the worker keeps exiting before it %s (%s)%s; note that it inherits only the variables named by --env", goal, exit, lastLine(logPath(d.Dir, w.name))))
		}
		if !retry.Sleep(ctx, restartDelay) {
			return
		}
	}
}

func (d *round) startWorker(index, start int) (*workerProcess, error) {
	w := &workerProcess{worker: &worker{index: index, name: workerName(index)}, id: fmt.Sprintf("worker-%d.%d", index+1, start)}
	env, err := d.environment(w.id)
	if err != nil {
		return nil, err
	}
	// Under the lock, so that its first report finds it.
	d.mu.Lock()
	defer d.mu.Unlock()
	words := d.Worker
	if w.next, w.from = d.deployed, d.now(); w.next {
		words = d.Next
	}
	fmt.Fprintf(d.logs[w.name], "==== %s starts at %s\n", w.name, seconds(w.from))
	if w.child, err = startChild(words, env, d.logs[w.name]); err != nil {
		return nil, err
	}
	d.copies[index], d.byID[w.id], d.history.workers = w, w, append(d.history.workers, w.worker)
	return w, nil
}

// lastLine returns the end of a message: where a log is, and its last line.
func lastLine(path string) string {
	text, _ := os.ReadFile(path)
	last := ""
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "====") {
			last = line
		}
	}
	if last == "" {
		return ""
	}
	return fmt.Sprintf("; %s ends with %q", path, rules.CutText(last, 300))
}
