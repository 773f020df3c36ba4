// Package embeddedtest runs a real cluster of three nodes inside a test, with loopback sockets and files in
// the test's temporary directory. Use it to test an application against a failover. To test a handler's
// logic, package worktest is faster, and has a fake clock.
//
//	cluster := embeddedtest.Start(t)
//	job, err := work.Submit(ctx, cluster.Client(), "email", input)
//	restart := cluster.StopLeader()
package embeddedtest

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

// patience is generous, so that a slow machine is not mistaken for a fault.
const patience = time.Minute

// Cluster is a running cluster. Its methods fail the test on an error, so call them from the test's goroutine.
type Cluster struct {
	t      testing.TB
	dir    string
	peers  []node.Peer
	client *client.Client
	// nodes has nil for a node that is stopped.
	nodes    []*node.Node
	failures chan error
}

// Start starts three nodes that share a value store, and returns once they accept writes, after about a
// second. They stop when the test ends.
func Start(t testing.TB) *Cluster {
	t.Helper()
	c := &Cluster{t: t, dir: t.TempDir(), nodes: make([]*node.Node, 3), failures: make(chan error, 1)}
	addrs, err := localcluster.FreeAddrs(len(c.nodes))
	c.check(err)
	for i, addr := range addrs {
		c.peers = append(c.peers, node.Peer{ID: fmt.Sprint("n", i+1), Addr: addr})
	}
	c.client, err = client.Dial(addrs)
	c.check(err)
	t.Cleanup(c.close)
	for i := range c.nodes {
		c.start(i)
	}
	for i := range c.nodes {
		c.awaitReady(i)
	}
	return c
}

// Client returns a client for all nodes, which is closed when the test ends.
func (c *Cluster) Client() *client.Client { return c.client }

// Addrs returns the addresses of the nodes, for [client.Dial] or HOLDFAST_ADDRS.
func (c *Cluster) Addrs() (addrs []string) {
	for _, peer := range c.peers {
		addrs = append(addrs, peer.Addr)
	}
	return addrs
}

// StopLeader waits for a leader, and stops it without a handover, so the others have to notice and hold an
// election. The function that it returns starts that node again, once, and waits until it has caught up.
// With two nodes stopped, the cluster has no quorum.
func (c *Cluster) StopLeader() (restart func()) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for ok := true; ok; ok = retry.Sleep(ctx, 10*time.Millisecond) {
		for i, n := range c.nodes {
			if n == nil {
				continue
			}
			if _, _, leads := n.Leader(); leads {
				c.nodes[i] = nil
				c.check(n.CloseAndWait(context.Background()))
				var once sync.Once
				return func() { once.Do(func() { c.start(i); c.awaitReady(i) }) }
			}
		}
	}
	c.t.Fatalf("embeddedtest: no leader after %v: are two nodes stopped?", patience)
	return nil
}

func (c *Cluster) start(i int) {
	c.t.Helper()
	peer := c.peers[i]
	started, err := node.Start(context.Background(), node.Config{
		ID: peer.ID, Addr: peer.Addr, Peers: c.peers, DataDir: filepath.Join(c.dir, peer.ID), ValueStore: filepath.Join(c.dir, "values"), NoHandover: true,
		Timing: cluster.Timing{Heartbeat: 300 * time.Millisecond, Election: 300 * time.Millisecond, LeaderLease: 200 * time.Millisecond, Commit: 5 * time.Millisecond},
		Fatal: func(err error) {
			select {
			case c.failures <- fmt.Errorf("node %s failed: %w", peer.ID, err):
			default: // the first is enough
			}
		},
	})
	c.check(err)
	c.nodes[i] = started
}

func (c *Cluster) awaitReady(i int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	c.check(c.nodes[i].AwaitFormat(ctx))
}

// close stops the nodes at once, or the last would wait for a quorum that is gone.
func (c *Cluster) close() {
	_ = c.client.Close() // the test may have left no quorum
	var closing sync.WaitGroup
	for _, n := range c.nodes {
		if n != nil {
			closing.Go(func() {
				if err := n.CloseAndWait(context.Background()); err != nil {
					c.t.Errorf("embeddedtest: %v", err)
				}
			})
		}
	}
	closing.Wait()
	if len(c.failures) > 0 {
		c.t.Errorf("embeddedtest: %v", <-c.failures)
	}
}

func (c *Cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("embeddedtest: %v", err)
	}
}
