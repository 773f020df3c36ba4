// Package nodetest runs a cluster inside the test process, with real loopback sockets, real Raft
// and real files in the test's temporary directory.
package nodetest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/oserror"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// Patience is the timeout for every wait in a test. It is generous, so that a slow machine is not
// mistaken for a bug.
const Patience = 60 * time.Second

// FastTiming makes elections and commit propagation fast. A busy machine can stall for longer than
// its leader lease, so a test must expect the leader to change at any time, as clients do.
var FastTiming = cluster.Timing{
	Heartbeat: 300 * time.Millisecond, Election: 300 * time.Millisecond, LeaderLease: 200 * time.Millisecond, Commit: 5 * time.Millisecond,
}

// SteadyTiming keeps a leader through the stalls of a busy machine, at the price of slow elections.
var SteadyTiming = cluster.Timing{Heartbeat: time.Second, Election: time.Second, LeaderLease: time.Second, Commit: FastTiming.Commit}

// loneTiming is the default for a single node, whose heartbeat timeout only delays its start. A test
// that adds members must choose another.
var loneTiming = cluster.Timing{Heartbeat: 20 * time.Millisecond, LeaderLease: 20 * time.Millisecond}

// Timing is the default for clusters of several nodes. Only TestMain may change it.
var Timing = FastTiming

// FastFlags is [FastTiming] as flags, for nodes that run as separate processes.
var FastFlags = []string{
	"--heartbeat-timeout", FastTiming.Heartbeat.String(), "--election-timeout", FastTiming.Election.String(),
	"--leader-lease-timeout", FastTiming.LeaderLease.String(),
}

// Cluster is a set of nodes in this process.
type Cluster struct {
	T     testing.TB
	Peers []node.Peer
	Nodes []*node.Node
	// Fatals receives the nodes' fatal errors.
	Fatals chan error
	change func(*node.Config)
	dir    string
	// callElection is set if the nodes do not campaign by themselves.
	callElection func()
}

// Eventually retries attempt until it succeeds, and fails the test after [Patience]. During an
// election a call may be rejected or have an unknown outcome.
func Eventually(t testing.TB, what string, attempt func() error) {
	t.Helper()
	deadline := time.NewTimer(Patience)
	defer deadline.Stop()
	again := time.NewTicker(25 * time.Millisecond)
	defer again.Stop()
	for {
		err := attempt()
		if err == nil {
			return
		}
		select {
		case <-again.C:
		case <-deadline.C:
			t.Fatalf("gave up waiting until %s: %v", what, err)
		}
	}
}

// FreeAddrs returns n unused loopback addresses.
func FreeAddrs(t testing.TB, n int) []string {
	t.Helper()
	addrs, err := localcluster.FreeAddrs(n)
	if err != nil {
		t.Fatal(err)
	}
	return addrs
}

// Start starts a cluster of n nodes and waits for a leader. change, if not nil, modifies each
// node's configuration.
func Start(t testing.TB, n int, change func(*node.Config)) *Cluster {
	t.Helper()
	c := New(t, n, change)
	c.StartAll()
	return c
}

// StartAll starts all nodes, none of which may be running, and waits for a leader.
func (c *Cluster) StartAll() {
	c.T.Helper()
	for i := range c.Nodes {
		c.StartNode(i, c.Dir(i))
	}
	if c.callElection != nil {
		c.callElection()
	}
	c.AwaitLeader()
}

// New is like [Start], but starts no nodes.
func New(t testing.TB, n int, change func(*node.Config)) *Cluster {
	t.Helper()
	paralleltest.Await(t)
	c := &Cluster{T: t, Fatals: make(chan error, 16), change: change, Nodes: make([]*node.Node, n), dir: t.TempDir()}
	for i, addr := range FreeAddrs(t, n) {
		c.Peers = append(c.Peers, node.Peer{ID: fmt.Sprintf("n%d", i+1), Addr: addr})
	}
	t.Cleanup(c.Close)
	return c
}

// Dir returns the data directory of node i.
func (c *Cluster) Dir(i int) string { return filepath.Join(c.dir, c.Peers[i].ID) }

// Join starts a new node, which waits to be added as a member, and returns its index.
func (c *Cluster) Join() int {
	c.T.Helper()
	i := len(c.Nodes)
	c.Peers = append(c.Peers, node.Peer{ID: fmt.Sprintf("n%d", i+1), Addr: FreeAddrs(c.T, 1)[0]})
	c.Nodes = append(c.Nodes, nil)
	c.startNode(i, c.Dir(i), func(config *node.Config) { config.Peers, config.Advertise = nil, config.Addr })
	return i
}

// StartNode starts node i on a data directory.
func (c *Cluster) StartNode(i int, dir string) {
	c.T.Helper()
	c.startNode(i, dir, func(*node.Config) {})
}

func (c *Cluster) startNode(i int, dir string, join func(*node.Config)) {
	c.T.Helper()
	config := node.Config{
		ID: c.Peers[i].ID, DataDir: dir, Addr: c.Peers[i].Addr, Peers: c.Peers, CountFromOne: true, Timing: loneTiming, Version: "test",
		Fatal: func(err error) { c.Fatals <- err }, Logger: Logger(c.T),
	}
	if len(c.Peers) > 1 {
		config.Timing = Timing
	}
	if c.change != nil {
		c.change(&config)
	}
	join(&config)
	var started *node.Node
	var err error
	// While another test starts a process, that child has a copy of each socket, even one just closed here.
	Eventually(c.T, "the node's port is free", func() error {
		started, err = node.Start(c.T.Context(), config)
		if oserror.Is(err, syscall.EADDRINUSE) {
			return err
		}
		return nil
	})
	if err != nil {
		c.T.Fatalf("start %s: %v", config.ID, err)
	}
	c.Nodes[i] = started
}

// Stop stops the i-th node.
func (c *Cluster) Stop(i int) {
	c.T.Helper()
	if err := c.Nodes[i].CloseAndWait(context.Background()); err != nil {
		c.T.Errorf("stop %s: %v", c.Peers[i].ID, err)
	}
	c.Nodes[i] = nil
}

// Close stops all nodes.
func (c *Cluster) Close() {
	for _, n := range c.Nodes {
		if n != nil {
			n.Close(context.Background())
		}
	}
}

// AwaitLeader waits until a node serves as leader, and returns its index.
func (c *Cluster) AwaitLeader() int {
	c.T.Helper()
	deadline := time.Now().Add(Patience)
	for time.Now().Before(deadline) {
		for i, n := range c.Nodes {
			if n == nil {
				continue
			}
			if _, _, self := n.Leader(); self {
				return i
			}
		}
		time.Sleep(5 * time.Millisecond)
	}
	c.T.Fatal("no node became leader")
	return -1
}

// Addrs returns the addresses of all nodes.
func (c *Cluster) Addrs() []string {
	addrs := make([]string, len(c.Peers))
	for i, peer := range c.Peers {
		addrs[i] = peer.Addr
	}
	return addrs
}

// Logger returns a logger that writes warnings to the test's output, or everything if
// HOLDFAST_TEST_LOG is set.
func Logger(t testing.TB) *slog.Logger {
	level := slog.LevelWarn
	if os.Getenv("HOLDFAST_TEST_LOG") != "" {
		level = slog.LevelDebug
	}
	output := &testOutput{to: t.Output()}
	t.Cleanup(output.close)
	return slog.New(slog.NewTextHandler(output, &slog.HandlerOptions{Level: level}))
}

// testOutput drops what is written after the test. A dial that Raft has abandoned can outlive its
// node, and log its failure when the test's output may no longer be used.
type testOutput struct {
	mu sync.Mutex
	to io.Writer
}

func (o *testOutput) Write(line []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.to.Write(line)
}

func (o *testOutput) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.to = io.Discard
}
