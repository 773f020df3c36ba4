package sdkload

import (
	"context"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

// harmWorker partitions a worker once or twice, and then chooses its end.
func (l *Load) harmWorker(load context.Context, p *process, network *gateway) syscall.Signal {
	for range 1 + l.draw(2) {
		retry.Sleep(load, l.between(time.Second, 4*time.Second))
		l.partition(load, p, network, fencedCalls[l.draw(len(fencedCalls))])
	}
	retry.Sleep(load, l.between(time.Second, 3*time.Second))
	return l.drawEnd(load, p)
}

// partition cuts a worker off while it sends a write. That write then arrives just after another
// attempt has taken over its job, which is when it could do harm.
func (l *Load) partition(load context.Context, p *process, network *gateway, call string) {
	cut := network.partitionAt(call)
	defer network.heal()
	select {
	case <-cut.began:
	case <-p.exited:
		return
	case <-load.Done():
		return
	}
	l.Recorder.Note("%s is partitioned at its %s for job %s", p.life.Worker, cut.call, cut.first.job)
	held, cancel := context.WithTimeout(load, 3*leaseTTL)
	defer cancel()
	l.await(held, func() bool { return l.superseded(cut.first) })
}

// drawEnd returns the signal that ends a process. It may first pause the process, for longer than
// a worker's lease or not.
func (l *Load) drawEnd(load context.Context, p *process) syscall.Signal {
	switch l.draw(5) {
	case 0, 1:
		return syscall.SIGKILL
	case 2, 3:
		p.pause(load, l.between(leaseTTL/2, 2*leaseTTL))
		retry.Sleep(load, l.between(time.Second, 2*time.Second))
	}
	return syscall.SIGTERM
}
