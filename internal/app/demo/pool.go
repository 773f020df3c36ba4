//go:build unix

package demo

import (
	"bufio"
	"fmt"
	"io"
	"os/exec"
	"sync"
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
	workers       map[string]*exec.Cmd
	// events delivers the workers' events until closed is closed.
	events chan workerEvent
	closed chan struct{}
	// readers is done when the stdout of every worker has been drained.
	readers sync.WaitGroup
}

func newWorkerPool(binary, addrs string) *workerPool {
	return &workerPool{binary: binary, addrs: addrs, workers: make(map[string]*exec.Cmd), events: make(chan workerEvent), closed: make(chan struct{})}
}

func (p *workerPool) start(name string) error {
	w := exec.Command(p.binary, "demo", "--worker", name, "--addrs", p.addrs)
	stdout, err := w.StdoutPipe()
	if err == nil {
		err = localcluster.Spawn(w)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	p.workers[name] = w
	p.readers.Go(func() { p.relay(stdout) })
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

// kill kills a worker and reaps it, because the other workers would not consider a zombie dead.
func (p *workerPool) kill(name string) error {
	process := p.workers[name].Process
	if err := process.Kill(); err != nil {
		return err
	}
	_, err := process.Wait()
	return err
}

func (p *workerPool) close() {
	close(p.closed)
	for _, w := range p.workers {
		_ = w.Process.Kill()
	}
	p.readers.Wait()
	for _, w := range p.workers {
		_ = w.Wait()
	}
}
