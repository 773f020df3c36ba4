package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/snapshot"
	"github.com/holdfast-registry/holdfast/cluster/internal/watchhub"
	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/simhook"
)

// replica adapts the state machine to [raft.FSM]. It tracks its own applied index, because Raft's
// runs ahead of the state machine and covers no-ops and barriers that never reach it.
type replica struct {
	*env
	machine  *fsm.Machine
	identity *Identity
	// replaced is called after a snapshot from the leader has been installed.
	replaced func(logEnd)
	// otherHistory is called for an entry from a leader whose history has diverged from this
	// node's.
	otherHistory func(logEnd) error
	growth       logGrowth
	// waiting holds the calls to wake when processes become ready.
	waiting  decide.Waiting
	hub      *watchhub.Hub
	activity activity

	// last holds the timings of the last entry if tracing is enabled.
	last atomic.Pointer[entryTimes]

	applied atomic.Uint64
	// applying is set while the state machine works on an entry.
	applying atomic.Bool
	// appliedBefore is the last entry known to have been applied before this start.
	appliedBefore applied
	waiters       waiters
	// broken is set once an entry could not be applied. The replica then serves nothing.
	broken atomic.Bool
	// skipped is set once an entry was left out because the node is closing.
	skipped atomic.Bool
	hashes  stateHashes
	// started is set once Raft has started, so any later restore is of a snapshot from the leader.
	// restoreFailed is the error of a restore before that.
	started       *atomic.Bool
	restoreFailed error
}

var (
	_ raft.FSM                = (*replica)(nil)
	_ raft.ConfigurationStore = (*replica)(nil)
)

// errBroken is returned by a replica that has stopped.
var errBroken = errors.New("replica stopped at a log entry that it cannot apply")

// Apply implements [raft.FSM]. It returns a *[fsm.EntryResult] or an error.
func (r *replica) Apply(entry *raft.Log) any {
	if r.broken.Load() {
		return errBroken
	}
	if r.skipsEntry() {
		return raft.ErrRaftShutdown
	}
	simhook.Applying(r.config.ID, entry.Index, entry.Term, entry.Data)
	begin := time.Now()
	r.applying.Store(true)
	result, err := r.machine.Apply(entry.Index, entry.Term, entry.Data)
	r.applying.Store(false)
	took := time.Since(begin)
	r.metrics.applySeconds.Observe(took.Seconds())
	if r.config.Tracer != nil {
		r.last.Store(&entryTimes{index: entry.Index, committed: begin, applied: begin.Add(took)})
	}
	if result.Refused {
		r.metrics.refusedEntries.Inc()
	}
	if err == nil && result.Founded {
		err = r.identity.checkState(r.position().ClusterID)
	}
	if errors.Is(err, fsm.ErrOtherHistory) {
		r.broken.Store(true)
		return r.otherHistory(logEnd{entry.Term, entry.Index})
	}
	if err != nil {
		r.broken.Store(true)
		r.alarms.fatal(fmt.Errorf("%w; do not delete anything: run a version that supports this entry, or restore this node from the other members", err))
		return err
	}
	if result.Checkpoint != nil {
		r.hashes.begin(entry.Index, result.Checkpoint)
	}
	r.growth.add(uint64(len(entry.Data)))
	r.activity.count(r.machine, &result)
	r.advance(entry.Index)
	r.waiting.Wake(result.Ready)
	if result.GaveUp {
		r.hub.Reset(result.Revision) // earlier cursors refer to a history that was lost
	}
	r.hub.Publish(result.Changes)
	r.hub.Wake(result.Streamed)
	return &result
}

// skipsEntry reports whether the node is closing. While Raft shuts down, it may drop one batch of
// committed entries and still deliver the next, which would leave a gap in the state.
func (r *replica) skipsEntry() bool {
	select {
	case <-r.closing:
		r.skipped.Store(true)
		return true
	default:
		return false
	}
}

// StoreConfiguration implements [raft.ConfigurationStore]. Configuration entries must advance the
// applied index too, or a membership change in an idle cluster would leave the state machine behind
// the commit index indefinitely.
func (r *replica) StoreConfiguration(index uint64, _ raft.Configuration) {
	if r.broken.Load() || r.skipsEntry() {
		return
	}
	r.machine.Skip(index)
	r.advance(index)
}

// Snapshot implements [raft.FSM].
func (r *replica) Snapshot() (raft.FSMSnapshot, error) {
	if r.broken.Load() {
		return nil, errBroken
	}
	// Raft would name the snapshot after the last entry that it has delivered.
	if r.skipped.Load() {
		return nil, raft.ErrRaftShutdown
	}
	written := r.growth.mark(r.stateBytes())
	return persister{r.machine.Snapshot(), r, written}, nil
}

// Restore implements [raft.FSM].
func (r *replica) Restore(source io.ReadCloser) error {
	defer source.Close()
	if r.broken.Load() {
		return errBroken
	}
	if err := r.restore(source); err != nil {
		if !r.started.Load() {
			r.restoreFailed = err
		}
		return err
	}
	if r.started.Load() {
		failpoint("snapshot.install.after")
		r.activity.forget()
		p := r.position()
		r.replaced(logEnd{p.Term, p.Index})
	}
	return nil
}

func (r *replica) restore(source io.Reader) error {
	begin := time.Now()
	file := meteredReader{Reader: source, meter: newMeter(r.logger, r.closing, "restoring a snapshot", snapshot.SizeOf(source))}
	if failpoints && r.started.Load() {
		file.atEnd = func() { failpoint("snapshot.install.before_swap") }
	}
	if err := r.machine.RestoreWith(file, new(sync.WaitGroup)); err != nil {
		return err
	}
	r.metrics.snapshots.WithLabelValues("restore").Observe(time.Since(begin).Seconds())
	p := r.position()
	if err := r.identity.checkState(p.ClusterID); err != nil {
		return err
	}
	r.growth.mark(r.stateBytes())(uint64(file.bytes))
	r.advance(p.Index)
	r.hub.Reset(p.Revision)
	r.logger.Info("restored a snapshot", "index", r.applied.Load(), "bytes", file.bytes, "took", time.Since(begin).Round(time.Millisecond))
	return nil
}

func (r *replica) position() (p fsm.Position) {
	r.machine.Read(func(v fsm.View) { p = v.Position() })
	return p
}

func (r *replica) advance(index uint64) {
	r.applied.Store(index)
	r.waiters.release(index)
}

// awaitApplied blocks until the state machine has applied index.
func (r *replica) awaitApplied(ctx context.Context, index uint64) error {
	if r.applied.Load() >= index {
		return nil
	}
	reached := r.waiters.add(index)
	if r.applied.Load() >= index {
		return nil
	}
	select {
	case <-reached:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// persister writes an immutable view of the state to a snapshot sink.
type persister struct {
	snapshot *fsm.Snapshot
	replica  *replica
	written  func(fileBytes uint64)
}

// Persist implements [raft.FSMSnapshot].
func (p persister) Persist(sink raft.SnapshotSink) error {
	snapshot.MarkLocal(sink)
	failpoint("snapshot.write.begin")
	begin := time.Now()
	file := meteredWriter{sink, newMeter(p.replica.logger, p.replica.closing, "writing a snapshot", 0)}
	if err := p.snapshot.Write(file); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	failpoint("snapshot.write.before_close")
	if err := sink.Close(); err != nil {
		return err
	}
	failpoint("snapshot.write.after_close")
	p.written(uint64(file.bytes))
	p.replica.metrics.snapshots.WithLabelValues("write").Observe(time.Since(begin).Seconds())
	p.replica.logger.Info("wrote a snapshot", "index", p.snapshot.Index(), "bytes", file.bytes, "took", time.Since(begin).Round(time.Millisecond))
	return nil
}

// Release implements [raft.FSMSnapshot]. There is nothing to release.
func (persister) Release() {}

// waiters tracks the callers waiting for an index to be applied. A map suffices, since there are
// few at a time and most wait for the same indexes.
type waiters struct {
	mu      sync.Mutex
	waiting map[uint64]chan struct{}
}

// add returns a channel that is closed once the index is released.
func (w *waiters) add(index uint64) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if ch, ok := w.waiting[index]; ok {
		return ch
	}
	if w.waiting == nil {
		w.waiting = make(map[uint64]chan struct{})
	}
	ch := make(chan struct{})
	w.waiting[index] = ch
	return ch
}

func (w *waiters) release(index uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for wanted, ch := range w.waiting {
		if wanted <= index {
			close(ch)
			delete(w.waiting, wanted)
		}
	}
}
