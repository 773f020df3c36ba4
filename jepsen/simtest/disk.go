package simtest

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// syncTime is how long an append to the log takes.
const syncTime = 500 * time.Microsecond

// errCrashed is the result of a write that a crash has interrupted.
var errCrashed = errors.New("the process has crashed")

// The names of the writes to the log and to the state machine. The others are named by [simhook.Write].
const logAppend, logRemoval, stateMachine = "log append", "log removal", "state machine"

// write is the moment before or after a write to one of a node's stores.
type write struct {
	*process
	name string
	done bool
}

// write shows a write to the interceptors, which may stall it or crash the node.
func (p *process) write(name string, do func() error) error {
	writes := &p.simulation.writes
	if err := writes.pass(write{p, name, false}); err != nil {
		return err
	}
	if isClosed(p.discarded) {
		return errCrashed
	}
	if err := do(); err != nil {
		return err
	}
	// The goroutine may have slept in the write while the node restarted on a copy of its files.
	if isClosed(p.discarded) {
		return errCrashed
	}
	if event, ok := eventOfWrite[name]; ok {
		p.publish(event)
	}
	return writes.pass(write{p, name, true})
}

// writeFile implements [simhook.Write].
func (s *simulation) writeFile(path, name string, do func() error) error {
	if p, ok := s.directories.Load(filepath.Dir(path)); ok {
		return p.(*process).write(name, do)
	}
	return do()
}

// crashInWrite crashes a node from the goroutine of one of its writes.
func (p *process) crashInWrite() error {
	p.endpoint.Kill()
	_ = p.simulation.events.pass(event{nodeCrashed, p.id}) // no interceptor drops an event
	<-p.discarded
	return errCrashed
}

// logStore is a node's Raft log with the latency of a disk, and with its faults.
type logStore struct {
	raft.LogStore
	process *process
	// maxDelay is the most that an append takes beyond syncTime, in nanoseconds.
	maxDelay atomic.Int64
	// delayedUntil is when the delay of the latest append ends, in Unix nanoseconds.
	delayedUntil atomic.Int64

	mu sync.Mutex
	// faults are nested around each append.
	faults []*diskFault
}

// A diskFault is called instead of an append, which it performs by calling write.
type diskFault func(write func() error) error

// StoreLog implements [raft.LogStore].
func (l *logStore) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements [raft.LogStore].
func (l *logStore) StoreLogs(logs []*raft.Log) error {
	write := func() error {
		delay := syncTime + time.Duration(rand.Int64N(1+l.maxDelay.Load()))
		l.delayedUntil.Store(time.Now().Add(delay).UnixNano())
		time.Sleep(delay)
		return l.process.write(logAppend, func() error { return l.append(logs) })
	}
	l.mu.Lock()
	for _, fault := range l.faults {
		inner := write
		write = func() error { return (*fault)(inner) }
	}
	l.mu.Unlock()
	if err := write(); err != nil {
		return err
	}
	l.process.appended(logs[len(logs)-1])
	return nil
}

func (l *logStore) append(logs []*raft.Log) error {
	// The entries may outlast an append that crashes.
	l.process.stored(logs)
	if err := l.LogStore.StoreLogs(logs); err != nil {
		return err
	}
	if slices.ContainsFunc(logs, func(entry *raft.Log) bool { return entry.Type == raft.LogConfiguration }) {
		l.process.publish(configurationStored)
	}
	return nil
}

// DeleteRange implements [raft.LogStore].
func (l *logStore) DeleteRange(first, last uint64) error {
	l.process.removing(last)
	return l.process.write(logRemoval, func() error { return l.LogStore.DeleteRange(first, last) })
}

// inject adds a fault until repair is called.
func (l *logStore) inject(fault diskFault) (repair func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.faults = append(l.faults, &fault)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.faults = slices.DeleteFunc(l.faults, func(other *diskFault) bool { return other == &fault })
	}
}

// undoLastStableWrite leaves a data directory as a crash just before its last write to the stable
// store would have. bbolt commits by overwriting the older of two meta pages, and falls back to the
// other one if the newer is invalid.
func undoLastStableWrite(dir string) error {
	const magicOffset, pageSizeOffset, transactionOffset = 16, 24, 64
	path := filepath.Join(dir, "raft.db")
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	newer, older := data, data[binary.NativeEndian.Uint32(data[pageSizeOffset:]):]
	if binary.NativeEndian.Uint64(newer[transactionOffset:]) < binary.NativeEndian.Uint64(older[transactionOffset:]) {
		newer = older
	}
	newer[magicOffset]++
	return os.WriteFile(path, data, 0o600)
}
