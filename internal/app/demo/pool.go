//go:build unix

package demo

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// The actions that a worker reports.
const (
	actionStarted   = "began"
	actionCompleted = "ended"
)

// workerEvent is one line of a worker's stdout. Token is the fencing token of the attempt, and AtMs
// is when the line was written.
type workerEvent struct {
	Worker, Action, ID string
	Token              uint64
	AtMs               int64
}

func (e workerEvent) age() time.Duration { return time.Since(time.UnixMilli(e.AtMs)) }

// workerPool manages the worker processes and merges their events.
type workerPool struct {
	binary, addrs string
	workers       map[string]*workerProcess
	// events delivers the workers' events until closed is closed.
	events chan workerEvent
	closed chan struct{}
}

type workerProcess struct {
	command *exec.Cmd
	// read is closed when the worker's stdout has been drained.
	read chan struct{}
}

func newWorkerPool(binary, addrs string) *workerPool {
	return &workerPool{binary: binary, addrs: addrs, workers: make(map[string]*workerProcess), events: make(chan workerEvent), closed: make(chan struct{})}
}

func (p *workerPool) start(name string) error {
	w := &workerProcess{exec.Command(p.binary, "demo", "--worker", name, "--addrs", p.addrs), make(chan struct{})}
	stdout, err := w.command.StdoutPipe()
	if err == nil {
		err = localcluster.Spawn(w.command)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	p.workers[name] = w
	go func() {
		defer close(w.read)
		p.relay(stdout)
	}()
	return nil
}

func (p *workerPool) relay(stdout io.Reader) {
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		var event workerEvent
		if _, err := fmt.Sscan(lines.Text(), &event.Worker, &event.Action, &event.ID, &event.Token, &event.AtMs); err != nil {
			continue
		}
		select {
		case p.events <- event:
		case <-p.closed:
		}
	}
}

// next returns the next event of any worker.
func (p *workerPool) next(ctx context.Context) (workerEvent, error) {
	select {
	case event := <-p.events:
		return event, nil
	case <-ctx.Done():
		return workerEvent{}, errors.New("the workers stopped reporting progress")
	}
}

// kill kills a worker and reaps it, because the other workers would not consider a zombie dead.
func (p *workerPool) kill(name string) error {
	process := p.workers[name].command.Process
	if err := process.Kill(); err != nil {
		return err
	}
	_, err := process.Wait()
	return err
}

func (p *workerPool) close() {
	close(p.closed)
	for _, w := range p.workers {
		_ = w.command.Process.Kill()
	}
	for _, w := range p.workers {
		<-w.read
		_ = w.command.Wait()
	}
}
