package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// callTimeout outlasts most faults of a swarm, so that calls in flight see them end.
const callTimeout = 5 * time.Second

// writesAndReads is the work of a consensus run. It calls the nodes directly, so it reaches a deposed leader
// that a client would have left, and costs little CPU time.
type writesAndReads struct {
	*simulation
	calls *sync.WaitGroup

	writtenMu sync.Mutex
	last      int
	// written has the processes whose registration was acknowledged, in that order.
	written []string
}

// startWritesAndReads writes and reads until ctx is done, at random times and whenever the leader may change.
func (s *simulation) startWritesAndReads(ctx context.Context, running *sync.WaitGroup) *writesAndReads {
	w := &writesAndReads{simulation: s, calls: running}
	running.Go(func() {
		for retry.Sleep(ctx, rand.N(2*s.settings.WriteInterval)) {
			w.callNodes()
		}
	})
	running.Go(func() {
		for ctx.Err() == nil {
			s.awaitEvent(func(e event) bool { return e.name == termStored || e.name == takeoverBegun }, s.Duration, ctx.Done())
			w.callNodes()
		}
	})
	return w
}

// callNodes writes to every node that considers itself the leader, and reads from it and from some others.
func (w *writesAndReads) callNodes() {
	for _, found := range w.processes.Range {
		p := found.(*process)
		if p.exited() {
			continue
		}
		leaderID, _, serves := p.Leader()
		leads := serves || leaderID == p.id
		if leads {
			w.calls.Go(func() { w.register(p) })
		}
		if leads || rand.IntN(4) == 0 {
			w.calls.Go(func() { w.readLast(p, leads) })
		}
	}
}

func (w *writesAndReads) register(p *process) {
	ctx, cancel := context.WithTimeout(w.ctx, callTimeout)
	defer cancel()
	w.writtenMu.Lock()
	w.last++
	id := fmt.Sprint("checked-", w.last)
	w.writtenMu.Unlock()
	if _, err := p.RegisterProcess(ctx, registration(id).Registration); err != nil {
		return
	}
	w.count("checked-write")
	w.trace.printf("%s acknowledges %s", p.id, id)
	w.writtenMu.Lock()
	defer w.writtenMu.Unlock()
	w.written = append(w.written, id)
}

// readLast checks that a read sees the write that was acknowledged last before it.
func (w *writesAndReads) readLast(p *process, leads bool) {
	w.writtenMu.Lock()
	written := w.written
	w.writtenMu.Unlock()
	if len(written) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(w.ctx, callTimeout)
	defer cancel()
	if !leads {
		if p.CatchUp(ctx) != nil {
			return
		}
		ctx = registry.WithReadLevel(ctx, registry.Stale)
	}
	if w.check(ctx, p, written[len(written)-1]) == nil {
		w.count("checked-read")
	}
}

// check returns the error of reading an acknowledged write.
func (w *writesAndReads) check(ctx context.Context, p *process, id string) error {
	_, err := p.GetProcess(ctx, id)
	if errors.Is(err, registry.ErrNotFound) {
		w.violated("a read from %s misses a write that was acknowledged before: %s", p.id, id)
	}
	return err
}

// checkAll checks at the end of a run that no acknowledged write is missing.
func (w *writesAndReads) checkAll() {
	// The leader has applied a write that follows all others.
	leader := w.awaitRecovery("the last fault")
	ctx := registry.WithReadLevel(w.ctx, registry.Stale)
	for _, id := range w.written {
		w.must(w.check(ctx, leader.process, id))
	}
}
