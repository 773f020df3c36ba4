package fsm

import (
	"io"
	"sync"

	"github.com/holdfast-registry/holdfast/registry"
)

// Machine is the state machine behind its lock: entries apply one at a time,
// reads run beside each other and never see half an entry. It is safe for
// concurrent use.
type Machine struct {
	mu    sync.RWMutex
	state *state
}

// NewMachine returns a machine with an empty state.
func NewMachine() *Machine { return &Machine{state: newState()} }

// Apply applies the log entry of an index that raft committed in a term. An
// error means that this replica must stop: it cannot know what the others
// made of the entry.
func (m *Machine) Apply(index, term uint64, data []byte) (EntryResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.applyEntry(index, term, data)
}

// Skip tells the machine that raft used an index for an entry of its own.
func (m *Machine) Skip(index uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state.Index = index
}

// Read runs a function over the state as it is between two entries. The view
// must not be kept; the values that it returned may be.
func (m *Machine) Read(read func(View)) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	read(View{m.state})
}

// Process returns a record as it is between two entries, nil when there is
// none. The record may be kept.
func (m *Machine) Process(id string) (record *registry.ProcessRecord) {
	m.Read(func(v View) { record = v.Process(id) })
	return record
}

// Snapshot freezes the state in constant time. Writing it out does not hold up
// anything.
func (m *Machine) Snapshot() *Snapshot {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &Snapshot{frozen: m.state.freeze()}
}

// Restore replaces the state by the one in a snapshot. On an error the state
// stays as it was.
func (m *Machine) Restore(r io.Reader) error { return m.RestoreWith(r, inTurn{}) }

// Helper runs a task beside its caller, as a sync.WaitGroup does.
type Helper interface {
	Go(task func())
	Wait()
}

// inTurn is a Helper without a thread.
type inTurn struct{}

func (inTurn) Go(task func()) { task() }
func (inTurn) Wait()          {}

// RestoreWith is Restore with a helper, which indexes processes while the next ones are decoded. It gets
// one task at a time, in the order of the snapshot, so the state is the same with every helper.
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

// View reads the state. It is only valid inside Machine.Read; the records,
// events and leases that it returns are immutable and may be kept.
type View struct{ state *state }

// Position returns where the state stands.
func (v View) Position() Position { return v.state.Position }

// Counts are how many rows of a kind there are.
type Counts struct {
	Processes  int
	Running    int
	HeldLeases int
	LiveLeases int
}

// Counts returns how much the state holds.
func (v View) Counts() Counts {
	s := v.state
	return Counts{Processes: s.processes.Len(), Running: s.running.Len(), HeldLeases: s.queue.held, LiveLeases: s.queue.live}
}
