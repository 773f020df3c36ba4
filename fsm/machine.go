package fsm

import (
	"io"
	"sync"

	"github.com/holdfast-registry/holdfast/registry"
)

// Machine is the state machine. Entries are applied one at a time, while reads run concurrently
// with each other and never observe a partially applied entry. It is safe for concurrent use.
type Machine struct {
	mu    sync.RWMutex
	state *state
}

// NewMachine returns a machine with an empty state.
func NewMachine() *Machine { return &Machine{state: newState()} }

// Apply applies the entry that Raft committed at the given index and term. On error this replica
// must stop, because it cannot know how the others applied the entry.
func (m *Machine) Apply(index, term uint64, data []byte) (EntryResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.applyEntry(index, term, data)
}

// Skip advances the applied index past an entry that is internal to Raft.
func (m *Machine) Skip(index uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state.Index = index
}

// Read calls read with a consistent view of the state. The view must not be retained, but the
// values that it returns may be.
func (m *Machine) Read(read func(View)) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	read(View{state: m.state})
}

// Process returns a record, or nil if there is none. The record may be retained.
func (m *Machine) Process(id string) (record *registry.ProcessRecord) {
	m.Read(func(v View) { record = v.Process(id) })
	return record
}

// Snapshot takes a copy-on-write snapshot in constant time. Writing it out blocks nothing.
func (m *Machine) Snapshot() *Snapshot {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &Snapshot{frozen: m.state.freeze()}
}

// Restore replaces the state with a snapshot. On error the state is unchanged.
func (m *Machine) Restore(r io.Reader) error { return m.RestoreWith(r, inTurn{}) }

// Helper runs a task concurrently with its caller, like [sync.WaitGroup].
type Helper interface {
	Go(task func())
	Wait()
}

// inTurn is a Helper that runs each task synchronously.
type inTurn struct{}

func (inTurn) Go(task func()) { task() }
func (inTurn) Wait()          {}

// RestoreWith is like Restore, but helper indexes processes while the next ones are decoded. It
// receives one task at a time, in snapshot order, so the result does not depend on the helper.
func (m *Machine) RestoreWith(r io.Reader, helper Helper) error {
	restored, err := readSnapshot(r, helper)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = restored
	return nil
}

// View is a read-only view of the state, valid only inside [Machine.Read]. The records, events and
// leases that it returns are immutable and may be retained.
type View struct {
	state *state
	// nowMs is the time by which questions have expired. See [View.At].
	nowMs uint64
	// withoutLocks is set by [View.WithoutLocks].
	withoutLocks bool
	// The other fields describe a claim.
	startedFirst, largeValues, withoutStore, noSuspects bool
	claim                                               *ClaimNextLease
}

// Position returns the state's log position, revision and clocks.
func (v View) Position() Position { return v.state.Position }

// Counts holds the numbers of processes and leases.
type Counts struct {
	Processes int
	Running   int
	// HeldLeases and LiveLeases omit the leases of locks.
	HeldLeases int
	LiveLeases int
	// HeldLocks counts the live leases of unfinished, externally owned processes.
	HeldLocks int
}

// Counts returns the current counts.
func (v View) Counts() Counts {
	s := v.state
	return Counts{
		Processes: s.processes.Len(), Running: s.running.Len(), HeldLocks: s.locks.held,
		HeldLeases: s.queue.held - s.queue.heldLocks, LiveLeases: s.queue.live - s.queue.liveLocks,
	}
}
