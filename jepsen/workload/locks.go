package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/registry"
)

// Locks is the locks workload: [Workers] that use lease handles instead of running jobs.
type Locks struct {
	workers  *Workers
	running  sync.WaitGroup
	failures [workerCount + 1]error
}

// NewLocks registers the counter. program and options are as for [NewWorkers], and currentAddrs
// is [Workers.CurrentAddrs].
func NewLocks(ctx context.Context, recorder *history.Recorder, c *client.Client, program []string, options worker.Options, currentAddrs func() []string) (*Locks, error) {
	if err := AwaitNewestFormat(ctx, c); err != nil {
		return nil, err
	}
	counter := registration(worker.Counter, "", registry.FencingRequired)
	counter.EventTypes[0].Name = worker.Increment
	if _, err := c.RegisterProcess(ctx, counter); err != nil {
		return nil, err
	}
	options.Locks = true
	workers := NewWorkers(recorder, c, c, c, program, options)
	workers.CurrentAddrs = currentAddrs
	return &Locks{workers: workers}, nil
}

// AwaitNewestFormat waits until a new cluster has raised its storage format. Until then, it does not bound
// the holders of a name.
func AwaitNewestFormat(ctx context.Context, c *client.Client) error {
	for {
		status, err := c.ClusterStatus(ctx)
		if err == nil && slices.ContainsFunc(status.Members, func(m registry.MemberStatus) bool { return m.Format >= fsm.NewestFormat }) {
			return nil
		}
		if !retry.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("the storage format was not raised: %w", errors.Join(ctx.Err(), err))
		}
	}
}

// Start runs workers until load is done.
func (l *Locks) Start(load context.Context) {
	for i := range workerCount {
		l.running.Go(func() { l.failures[i] = l.workers.runSlot(load, i) })
	}
	l.running.Go(func() { l.failures[workerCount] = l.runPoller(load) })
}

// runPoller runs a worker that polls for the counter's lock. That worker is neither killed nor
// paused, because it gets a turn only every few seconds.
func (l *Locks) runPoller(load context.Context) error {
	options := l.workers.options
	options.Polls = true
	poller := NewWorkers(l.workers.recorder, nil, nil, nil, l.workers.program, options)
	p, err := poller.start("poller", 0)
	if err != nil {
		return err
	}
	<-load.Done()
	return p.end(syscall.SIGTERM)
}

// Finish waits for the workers to exit.
func (l *Locks) Finish(context.Context) error {
	l.running.Wait()
	return nil
}

// Close waits for the workers to exit, and returns the errors of starting and stopping them.
func (l *Locks) Close() error {
	l.running.Wait()
	return errors.Join(l.failures[:]...)
}
