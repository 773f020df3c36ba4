package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestMain(m *testing.M) { os.Exit(paralleltest.Main(m)) }

// simulate runs a parallel test in simulated time, so that a stall of the machine deposes no leader.
func simulate(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	simtime.Test(t, test)
}

// simulateSubtest is t.Run with simulate. A test that is already in simulated time cannot have subtests.
func simulateSubtest(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { simulate(t, test) })
}

// patience bounds every wait: far more than anything takes.
const patience = 30 * time.Second

// testCluster is a set of nodes with real files, whose raft talks over network. Nodes
// ask each other through testPeers, where faults are injected.
type testCluster struct {
	t       testing.TB
	dir     string
	network *network
	mu      sync.Mutex
	nodes   map[string]*Node
	peers   []Peer
	// ask, when set, stands between a question for the term and its answer.
	ask    func(from, to string, answer func() (uint64, error)) (uint64, error)
	fatals chan error
	change func(*Config)
}

// newTestCluster starts n voters n1, n2, … change, when given, alters every
// node's configuration.
func newTestCluster(t testing.TB, n int, change func(*Config)) *testCluster {
	t.Helper()
	c := &testCluster{
		t: t, dir: t.TempDir(), network: newNetwork(), nodes: make(map[string]*Node),
		fatals: make(chan error, 16), change: change,
	}
	for i := range n {
		id := fmt.Sprintf("n%d", i+1)
		c.peers = append(c.peers, Peer{ID: id, Addr: "mem-" + id})
	}
	for _, peer := range c.peers {
		c.start(peer.ID, c.peers)
	}
	c.eventually("all first nodes belong to the cluster, and know who leads it", func() bool {
		return !slices.ContainsFunc(c.peers, func(p Peer) bool {
			leader, _, _ := c.node(p.ID).Leader()
			return leader == ""
		})
	})
	t.Cleanup(func() {
		for id := range c.nodes {
			c.stop(id)
		}
		for len(c.fatals) > 0 {
			t.Errorf("a node reported fatal: %v", <-c.fatals)
		}
	})
	return c
}

// noRecords keeps a leader from recording its members' logs, so that only the test writes.
func noRecords(config *Config) { config.record = never }

// steady keeps the leader through the stalls of a busy machine, at the price of slow elections.
func steady(config *Config) {
	config.Timing.Heartbeat, config.Timing.Election, config.Timing.LeaderLease = time.Second, time.Second, time.Second
}

// start starts a node on its folder; founders is empty for one that joins.
func (c *testCluster) start(id string, founders []Peer) *Node {
	c.t.Helper()
	n, err := c.open(id, founders)
	if err != nil {
		c.t.Fatal(err)
	}
	return n
}

// open is start for a node that may refuse to start.
func (c *testCluster) open(id string, founders []Peer) (*Node, error) {
	storage, err := OpenStorage(filepath.Join(c.dir, id), id)
	if err != nil {
		return nil, err
	}
	transport := c.network.transport(storage.Identity())
	config := Config{
		ID: id, Addr: "mem-" + id, Founders: founders, CountFromOne: true, Storage: storage, Transport: transport, Peers: testPeers{c, id},
		Timing: Timing{Heartbeat: 300 * time.Millisecond, Election: 300 * time.Millisecond, LeaderLease: 200 * time.Millisecond, Commit: 5 * time.Millisecond},
		Fatal:  func(err error) { c.fatals <- err },
		Logger: testLogger(c.t),
	}
	if c.change != nil {
		c.change(&config)
	}
	n, err := Open(config)
	if err != nil {
		return nil, errors.Join(err, transport.Close(), storage.Close())
	}
	c.mu.Lock()
	c.nodes[id] = n
	c.mu.Unlock()
	return n, nil
}

func (c *testCluster) stop(id string) {
	c.t.Helper()
	c.mu.Lock()
	n := c.nodes[id]
	delete(c.nodes, id)
	c.mu.Unlock()
	if err := n.Close(); err != nil {
		c.t.Error(err)
	}
	if err := n.config.Storage.Close(); err != nil {
		c.t.Error(err)
	}
}

func (c *testCluster) node(id string) *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[id]
}

// leader waits for a node other than those left out to serve.
func (c *testCluster) leader(leftOut ...string) *Node {
	c.t.Helper()
	skip := make(map[string]bool)
	for _, id := range leftOut {
		skip[id] = true
	}
	var found *Node
	c.eventually("a leader serves", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		for id, n := range c.nodes {
			if !skip[id] && n.leader.isServing() {
				found = n
				return true
			}
		}
		return false
	})
	return found
}

func (c *testCluster) makeLeader(id string) *Node {
	c.eventually(id+" leads", func() bool {
		leader := c.leader()
		return leader.config.ID == id || leader.TransferLeadership(c.t.Context(), id) == nil && c.leader().config.ID == id
	})
	return c.node(id)
}

// followers are the nodes other than one.
func (c *testCluster) others(than *Node) []*Node {
	var out []*Node
	for _, peer := range c.peers {
		if n := c.node(peer.ID); n != nil && n != than {
			out = append(out, n)
		}
	}
	return out
}

// partition cuts raft's connections between a node and all others.
func (c *testCluster) partition(id string) { c.connect(id, false) }

// heal undoes partition.
func (c *testCluster) heal(id string) { c.connect(id, true) }

func (c *testCluster) connect(id string, connected bool) {
	for _, other := range c.network.ids() {
		if other != id {
			c.network.connect(id, other, connected)
		}
	}
}

// eventually polls until a condition holds.
func (c *testCluster) eventually(what string, holds func() bool) {
	c.t.Helper()
	deadline := time.Now().Add(patience)
	for !holds() {
		if time.Now().After(deadline) {
			c.t.Fatalf("gave up waiting until %s", what)
		}
		time.Sleep(2 * time.Millisecond)
	}
}

func (c *testCluster) interceptAsk(ask func(from, to string, answer func() (uint64, error)) (uint64, error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ask = ask
}

// testPeers asks the other nodes by calling them.
type testPeers struct {
	c    *testCluster
	from string
}

func (p testPeers) CurrentTerm(_ context.Context, id string) (uint64, error) {
	p.c.mu.Lock()
	ask := p.c.ask
	p.c.mu.Unlock()
	answer := func() (uint64, error) {
		n := p.c.node(id)
		if n == nil {
			return 0, errUnreachable
		}
		return n.CurrentTerm(), nil
	}
	if ask == nil {
		return answer()
	}
	return ask(p.from, id, answer)
}

func (p testPeers) NodeStatus(ctx context.Context, id string) (registry.NodeStatus, error) {
	if n := p.c.node(id); n != nil {
		return n.NodeStatus(ctx)
	}
	return registry.NodeStatus{}, errUnreachable
}

func (p testPeers) StateHash(ctx context.Context, id string, index uint64) (string, error) {
	if n := p.c.node(id); n != nil {
		return n.StateHash(ctx, index)
	}
	return "", errUnreachable
}

func (p testPeers) ReadIndex(ctx context.Context, id string) (uint64, error) {
	if n := p.c.node(id); n != nil {
		return n.ReadIndex(ctx)
	}
	return 0, errUnreachable
}

// Meet hands greetings over without a network.
func (p testPeers) Meet(_ context.Context, id, addr string) error {
	from, to := p.c.network.identity(p.from), p.c.network.identity(id)
	if from == nil || to == nil || addr != "mem-"+id {
		return errUnreachable
	}
	_, _, instanceID := from.Self()
	_, _, other := to.Self()
	to.Greeted(p.from, instanceID, false, from.Greeting(id, other))
	from.Greeted(id, other, true, to.Greeting(p.from, instanceID))
	return nil
}

func testLogger(t testing.TB) *slog.Logger {
	if os.Getenv("HOLDFAST_TEST_LOG") == "" {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// registration is a plain process with one extra event type.
func registration(id string) registry.ProcessRegistration {
	return registry.ProcessRegistration{
		ID: id, Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "external"},
		Input:      registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON("null")},
		EventTypes: []registry.ProcessEventType{{Name: "note", PayloadSchema: registry.JSON("{}")}},
	}
}

// register registers a process through whichever node leads, and retries as a client does. A leader
// can step down at any time: for example, when one follower stops while the heartbeats to the other
// one, which has just restarted, are still backing off.
func (c *testCluster) register(id string) {
	c.t.Helper()
	c.eventually("a leader registers "+id, func() bool {
		_, err := c.leader().RegisterProcess(c.t.Context(), registration(id))
		if err != nil && !errors.Is(err, registry.ErrNotLeader) && !errors.Is(err, registry.ErrNoLeader) && !errors.Is(err, registry.ErrOutcomeUnknown) {
			c.t.Fatalf("register %s: %v", id, err)
		}
		return err == nil
	})
}

func mustRegister(t testing.TB, n *Node, id string) {
	t.Helper()
	if _, err := n.RegisterProcess(t.Context(), registration(id)); err != nil {
		t.Fatalf("register %s: %v", id, err)
	}
}

// short is a context for calls that are expected not to be answered.
func short(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

// anyCommand decides a command that is always accepted.
func anyCommand(decide.Records) (fsm.Command, error) {
	return fsm.Command{Body: &fsm.Tick{}}, nil
}
