package simtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
)

// maxNodes allows for five voters, and for a node that replaces one of them.
const maxNodes = 6

// member is a node across its restarts. Only the goroutine that injects faults uses it.
type member struct {
	id   string
	host netip.Addr
	// founders is empty if the node joined later.
	founders []node.Peer
	dir      string
	removed  atomic.Bool
	clock    *clock
	// reconnect is set while the host is lost.
	reconnect func()
	// process is nil while the node is down.
	*process
}

// process is one run of a node.
type process struct {
	*node.Node
	simulation *simulation
	id         string
	endpoint   *simnet.Endpoint
	log        logStore
	transport  raftTransport
	started    time.Time
	// tookOver is when the process last began to lead, and truncated when it last removed the end of its log, or nil.
	tookOver, truncated atomic.Pointer[time.Time]
	// mayExit is set by a fault that a watchdog should respond to.
	mayExit atomic.Bool
	// hasSmallQuota means that the state may exceed the quota of this process.
	hasSmallQuota bool
	// tear, if set, damages the copy of the data directory after a crash.
	tear atomic.Pointer[func(dir string) error]
	// leaving is set once the operator has begun to remove the node.
	leaving *atomic.Bool
	// snapshotIndex is that of the last snapshot that the process wrote without being asked.
	snapshotIndex atomic.Uint64
	// snapshotRequests counts the snapshots that faults have asked for, and that may still be written.
	snapshotRequests atomic.Int32
	// afterSnapshot, if set, is called between writing a snapshot and compacting the log.
	afterSnapshot atomic.Pointer[func()]
	// opened is closed once the start has returned, and discarded once the data directory has been copied
	// after a crash.
	opened, discarded chan struct{}
}

// nodeHost and clientHost return addresses that exist only in the simulated network.
func nodeHost(i int) netip.Addr   { return netip.AddrFrom4([4]byte{127, 0, 1, byte(i + 1)}) }
func clientHost(i int) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 2, byte(i + 1)}) }

// hostNumber is the inverse of nodeHost and clientHost.
func hostNumber(host netip.Addr) int { return int(host.As4()[3]) - 1 }

func addrOf(host netip.Addr) string { return netip.AddrPortFrom(host, simnet.Port).String() }

// bootstrap starts the initial members.
func (s *simulation) bootstrap() {
	var founders []node.Peer
	for range s.settings.Voters {
		m := s.newMember()
		founders = append(founders, node.Peer{ID: m.id, Addr: addrOf(m.host)})
	}
	for _, m := range s.members {
		m.founders = founders
		s.start(m)
	}
}

// newMember adds a node with a new ID on a free host, without starting it.
func (s *simulation) newMember() *member {
	s.lastID++
	m := &member{id: fmt.Sprint("n", s.lastID), host: nodeHost(0), dir: s.newDir(), clock: &clock{Clock: cluster.SystemClock()}}
	for slices.ContainsFunc(s.members, func(other *member) bool { return other.host == m.host }) {
		m.host = m.host.Next()
	}
	s.members = append(s.members, m)
	return m
}

func (s *simulation) newDir() string {
	s.lastDir++
	return filepath.Join(s.DataDir, fmt.Sprint(s.lastDir))
}

// start starts a node unless it is running. Like a service manager, it replaces one that has exited.
func (s *simulation) start(m *member) { s.startWith(m, s.settings) }

func (s *simulation) startWith(m *member, settings Settings) {
	if m.running() {
		return
	}
	s.crash(m)
	m.reconnectHost()
	p := &process{
		simulation: s, id: m.id, leaving: &m.removed, endpoint: s.network.Attach(m.host),
		opened: make(chan struct{}), discarded: make(chan struct{}), hasSmallQuota: settings.StateQuota < s.settings.StateQuota,
	}
	m.process = p
	s.directories.Store(m.dir, p)
	config := m.config(settings)
	var err error
	// A start that crashes in one of its writes returns only after the crash has been completed.
	s.background.Go(func() {
		defer close(p.opened)
		p.Node, err = node.Start(context.Background(), config)
	})
	select {
	case <-p.opened:
	case <-p.endpoint.Killed():
	}
	switch {
	case p.exited(), err != nil && p.leaving.Load() && errors.Is(err, cluster.ErrRemoved):
		s.crash(m)
	case err != nil:
		s.abort("%s does not start: %v", m.id, err)
	default:
		p.started = time.Now()
		s.processes.Store(m.id, p)
		p.checkTerm()
		p.publish(nodeStarted)
	}
}

// startAll starts the members that are down.
func (s *simulation) startAll() {
	for _, m := range s.nodes() {
		s.start(m)
	}
}

// reconnectHost ends the loss of the member's host.
func (m *member) reconnectHost() {
	if m.reconnect != nil {
		m.reconnect()
		m.reconnect = nil
	}
}

// config returns the configuration of the member's new process.
func (m *member) config(settings Settings) node.Config {
	p := m.process
	return node.Config{
		ID: m.id, DataDir: m.dir, Socket: p.endpoint, Peers: m.founders, Advertise: addrOf(m.host), CountFromOne: true,
		Timing: cluster.Timing{
			Heartbeat: settings.Heartbeat, Election: settings.Heartbeat, LeaderLease: settings.leaderLease(), Commit: settings.Commit,
			FastElections: &settings.FastElections,
		},
		SnapshotEntries: settings.SnapshotEntries, SnapshotInterval: settings.SnapshotInterval, TrailingLogs: uint64(settings.TrailingLogs),
		// Faults cause more snapshot transfers than the watchdog tolerates. See process.installed.
		// The default of LogBytes would depend on the free space of the real disk.
		Limits: cluster.Limits{Installs: 1000, LagInterval: 15 * time.Second, LogBytes: 256 << 20, StateBytes: settings.StateQuota, LogMaxAge: settings.LogMaxAge},
		// The default would log the limit of open files on some hosts.
		ClientLimits: transport.Limits{Connections: 200},
		Logger:       slog.New(nodeLog{p}), Fatal: p.fatal, Clock: m.clock,
		WrapLogStore: func(store raft.LogStore) raft.LogStore {
			p.log.LogStore, p.log.process = store, p
			return &p.log
		},
		WrapTransport: func(t *raft.NetworkTransport) raft.Transport {
			p.transport = raftTransport{t, p}
			return p.transport
		},
	}
}

// crash stops a node without a shutdown. Goroutines cannot be killed, so it disconnects the process
// and continues with a copy of its files.
func (s *simulation) crash(m *member) {
	p, dir := m.process, m.dir
	if p == nil {
		return
	}
	p.endpoint.Kill()
	// No file changes while all other goroutines are blocked, and this one does not sleep.
	synctest.Wait()
	defer s.setSleeps(s.sleeps)
	s.setSleeps(sleeps{})
	m.process, m.dir = nil, s.newDir()
	s.must(os.CopyFS(m.dir, os.DirFS(dir)))
	if tear := p.tear.Load(); tear != nil {
		s.must((*tear)(m.dir))
	}
	close(p.discarded)
	s.background.Go(func() {
		<-p.opened
		if p.Node != nil {
			// A process without a network cannot shut down cleanly.
			_ = p.Close(context.Background())
		}
		s.directories.Delete(dir)
		_ = os.RemoveAll(dir)
	})
}

// stop shuts a node down gracefully.
func (s *simulation) stop(m *member) {
	if !m.running() {
		s.crash(m)
		return
	}
	p, closed := m.process, make(chan error, 1)
	began := time.Now()
	s.background.Go(func() { closed <- p.Close(context.Background()) })
	select {
	case err := <-closed:
		if err != nil && !p.mayExit.Load() && !p.reportsSlowAppend(err, began) {
			s.violated("%s does not shut down: %v", m.id, err)
		}
	case <-p.endpoint.Killed(): // by a fault of its disk
	case <-time.After(shutdownLimit):
		if !p.mayExit.Load() {
			s.violated("%s does not shut down within %v", m.id, shutdownLimit)
		}
	}
	s.crash(m)
}

// raftStopLimit is how long a stopping node waits for an append before it reports a hung log store.
const raftStopLimit = 3 * time.Second

// reportsSlowAppend reports whether a shutdown has rightly failed, because a slow disk has outlasted its wait.
func (p *process) reportsSlowAppend(err error, began time.Time) bool {
	delayedUntil := time.Unix(0, p.log.delayedUntil.Load())
	return strings.Contains(err.Error(), "its log store is hung") && delayedUntil.Sub(began) >= raftStopLimit
}

// shutdownLimit is how long a service manager waits before it kills a node.
const shutdownLimit = 90 * time.Second

func (m *member) running() bool { return m.process != nil && !m.exited() }

func (p *process) exited() bool { return isClosed(p.endpoint.Killed()) }

// exitTime is how long a node with a faulty disk takes to exit.
const exitTime = 50 * time.Millisecond

// fatal exits the process, as `holdfast serve` does.
func (p *process) fatal(err error) {
	if p.exited() {
		return
	}
	if p.mayExit.Load() {
		// The response to a failed append is still sent.
		time.AfterFunc(exitTime, p.endpoint.Kill)
	} else {
		p.endpoint.Kill()
	}
	p.simulation.trace.printf("%s exits: %v", p.id, err)
	// Any interrupted leadership transfer can leave Raft rejecting writes (its issue 696).
	stuckTransfer := strings.Contains(err.Error(), "raft has rejected")
	// A new leader gives up if its heartbeats get through but its entries do not.
	stuckTakeover := strings.Contains(err.Error(), "was not applied and raft made no progress") && p.simulation.faulty.Load()
	switch {
	case errors.Is(err, cluster.ErrDisplaced):
		p.simulation.violated("committed entries are lost: %s: %v", p.id, err)
	case errors.Is(err, cluster.ErrRemoved) && p.leaving.Load():
	case stuckTransfer, stuckTakeover:
		p.simulation.count("watchdog-exit")
	case !p.mayExit.Load() || !strings.Contains(err.Error(), "append to the log store"):
		p.simulation.violated("%s exits unexpectedly: %v", p.id, err)
	}
}

// status returns the zero value for a node that is down.
func (m *member) status() registry.NodeStatus {
	if !m.running() {
		return registry.NodeStatus{}
	}
	status, _ := m.NodeStatus(context.Background()) // it cannot fail locally
	return status
}

func (m *member) serves() bool {
	if !m.running() {
		return false
	}
	_, _, self := m.Leader()
	return self
}

// leader returns the member that serves in the latest term, or nil.
func (s *simulation) leader() (leader *member) {
	for _, m := range s.members {
		if m.serves() && (leader == nil || m.CurrentTerm() > leader.CurrentTerm()) {
			leader = m
		}
	}
	return leader
}

// others returns the members except one, in random order.
func (s *simulation) others(except *member) []*member {
	others := slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return m == except })
	s.random.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	return others
}

// transfer asks a leader to hand over. Faults may make that fail.
func (s *simulation) transfer(from, to *member) {
	if from.running() {
		from.transferTo(to.id)
	}
}

func (p *process) transferTo(id string) {
	p.publish(transferBegun)
	err := p.TransferLeadership(context.Background(), id)
	p.simulation.trace.printf("transfer from %s to %s: %v", p.id, id, err)
}
