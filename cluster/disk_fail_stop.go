package cluster

import (
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/wal"
)

// disk serializes Raft's writes to the log and to the stable store, which holds the term and vote,
// and stops all writes after the first failure.
//
// After a failed write it is unknown which bytes reached the disk, and a later successful sync
// proves nothing. Raft would carry on regardless. A leader that stepped down would accept its
// successor's entries while more of its own might follow them on disk. A follower that had
// truncated a conflict would still count it as part of its log, and could be elected on that basis.
// And Raft panics if it cannot write its term. Every later write therefore blocks until the node is
// closed.
type disk struct {
	closing <-chan struct{}
	// failed is called with the error of the failed write. It must not block.
	failed func(error)
	// writing is the sequence number of the write in flight, or 0.
	writing atomic.Uint64

	// mu guards the fields below. It is a channel with one slot, because simulated time stops while
	// a goroutine waits for a sync.Mutex.
	mu     chan struct{}
	writes uint64
	// broken is the error that stopped all writes.
	broken error
	// begun is set by the first successful write. If the first write fails, start returns the error
	// instead, since Raft has no goroutines yet that could block.
	begun bool
}

// write performs one write, described as what in errors. A failed write returns its error so that
// calls in flight get a response. Later writes never return.
func (d *disk) write(what string, do func() error) error {
	d.lock()
	defer d.unlock()
	return d.make(what, do)
}

// lock acquires mu, which is held during each write. It never returns after a failed write.
func (d *disk) lock() {
	d.mu <- struct{}{}
	if d.broken != nil && d.begun {
		d.unlock()
		d.halt()
	}
}

func (d *disk) unlock() { <-d.mu }

// make performs a write. d.mu must be held.
func (d *disk) make(what string, do func() error) error {
	d.writes++
	d.writing.Store(d.writes)
	err := do()
	d.writing.Store(0)
	if err == nil {
		d.begun = true
		return nil
	}
	d.broken = fmt.Errorf("%s failed: %w; free up space on this node's disk or repair it, then restart the node", what, err)
	if errors.Is(err, ErrDisplaced) {
		d.broken = err
	}
	if d.begun {
		d.failed(d.broken)
	}
	return d.broken
}

// isBroken reports whether a write has failed.
func (d *disk) isBroken() bool {
	d.mu <- struct{}{}
	defer d.unlock()
	return d.broken != nil
}

func (d *disk) hasBegun() bool {
	d.mu <- struct{}{}
	defer d.unlock()
	return d.begun
}

// halt blocks a Raft goroutine until the node is closed, and then exits it.
func (d *disk) halt() {
	<-d.closing
	runtime.Goexit()
}

// start starts Raft, which first writes its term, and turns the panic on a failure of that write
// into an error.
func (d *disk) start(newRaft func() (*raft.Raft, error)) (r *raft.Raft, err error) {
	defer func() {
		d.mu <- struct{}{}
		defer d.unlock()
		if !d.begun && d.broken != nil {
			recover()
			err = d.broken
		}
	}()
	return newRaft()
}

// diskFailed stops the node because its disk is full or faulty. Left to Raft, a leader would step
// down and might be reelected, and a follower would merely reject the entry.
func (a *alarmStore) diskFailed(err error) {
	if errors.Is(err, ErrDisplaced) {
		a.fatal(err)
		return
	}
	a.raiseFatal(watchdogAppend, err)
}

// watchedLog is the log store that Raft uses. It instruments the underlying store, and lets the
// leader replicate entries in parallel with its own write.
type watchedLog struct {
	raft.LogStore
	disk    *disk
	metrics *metrics
	sizes   logSizes
	recent  recentTimes
	// ahead reports whether entries may be replicated before they are on the local disk.
	ahead func([]*raft.Log) bool
	// inFlight is the last append that continued after StoreLogs returned.
	inFlight atomic.Pointer[asyncAppend]
	// appended is called with the new end of the log after each append. checkRemoval may reject a
	// truncation.
	appended     func(logEnd)
	checkRemoval func(first, last uint64) error
	// segments lists the log's files. removable may shorten a compaction, and snapshotted returns
	// the last entry that a stored snapshot covers.
	segments    func() []wal.Segment
	removable   func(last uint64) uint64
	snapshotted func() (uint64, error)
	// replaced is set from the installation of a snapshot until Raft has emptied the log.
	replaced atomic.Bool
}

// asyncAppend is an append that runs concurrently with Raft. err is set before ended is closed.
type asyncAppend struct {
	logs  []*raft.Log
	ended chan struct{}
	err   error
}

// stored reports whether the entries are durable.
func (a *asyncAppend) stored() bool {
	select {
	case <-a.ended:
		return a.err == nil
	default:
		return false
	}
}

// StoreLog implements [raft.LogStore].
func (w *watchedLog) StoreLog(log *raft.Log) error { return w.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements [raft.LogStore]. Raft appends from a single goroutine.
//
// Raft replicates entries once this returns. A serving leader returns before its own write has
// finished, so that leader and followers write in parallel. That is safe for two reasons:
//
//   - No follower's acknowledgment counts until the leader has the same entries on disk (see
//     watchedTransport), so the leader never counts itself in a quorum for entries that it lacks.
//   - A leader that steps down writes a later term before it responds as a follower or votes, and
//     that write waits for this one.
func (w *watchedLog) StoreLogs(logs []*raft.Log) error {
	const what = "append to the log store"
	failpoint("raft.append.before")
	d := w.disk
	d.lock()
	if !w.ahead(logs) {
		defer d.unlock()
		return d.make(what, func() error { return w.append(logs) })
	}
	inFlight := &asyncAppend{logs: logs, ended: make(chan struct{})}
	w.inFlight.Store(inFlight)
	go func() {
		defer d.unlock()
		inFlight.err = d.make(what, func() error { return w.append(logs) })
		close(inFlight.ended)
	}()
	return nil
}

// GetLog implements [raft.LogStore]. It serves entries that are still being written from memory.
// Raft would take a missing entry for a compacted one, and send a snapshot to a follower whose log
// may already be longer.
func (w *watchedLog) GetLog(index uint64, log *raft.Log) error {
	if last := w.inFlight.Load(); last != nil && !last.stored() {
		if first := last.logs[0].Index; index >= first && index-first < uint64(len(last.logs)) {
			*log = *last.logs[index-first]
			return nil
		}
	}
	return w.LogStore.GetLog(index, log)
}

func (w *watchedLog) append(logs []*raft.Log) error {
	failpoint("log.append.before")
	begin := time.Now()
	err := w.LogStore.StoreLogs(logs)
	failpoint("log.append.after")
	took := time.Since(begin)
	w.metrics.appendSeconds.Observe(took.Seconds())
	w.recent.add(took)
	if err != nil {
		return err
	}
	for _, log := range logs {
		w.sizes.add(log.Index, uint64(len(log.Data)))
	}
	w.replaced.Store(false)
	last := logs[len(logs)-1]
	w.appended(logEnd{last.Term, last.Index})
	return nil
}

// awaitStored blocks until an appended entry is durable on this node, or fails if it never will be.
func (w *watchedLog) awaitStored(index uint64) error {
	last := w.inFlight.Load()
	if last == nil || index < last.logs[0].Index {
		return nil
	}
	select {
	case <-last.ended:
		return last.err
	case <-w.disk.closing:
		return raft.ErrRaftShutdown
	}
}

// watchedStable routes Raft's writes of its term and vote through disk.
type watchedStable struct {
	raft.StableStore
	disk *disk
}

// Set implements [raft.StableStore].
func (w *watchedStable) Set(key, value []byte) error {
	return w.write(func() error { return w.StableStore.Set(key, value) })
}

// SetUint64 implements [raft.StableStore].
func (w *watchedStable) SetUint64(key []byte, value uint64) error {
	return w.write(func() error { return w.StableStore.SetUint64(key, value) })
}

func (w *watchedStable) write(do func() error) error {
	err := w.disk.write("write of the term or the vote", do)
	if err != nil && w.disk.hasBegun() {
		w.disk.halt() // Raft would panic on the error
	}
	return err
}
