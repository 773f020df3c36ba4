package node_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// awaitStandstill waits until a node gives a reason for having no leader.
func awaitStandstill(t *testing.T, n *node.Node, text string) {
	t.Helper()
	deadline := time.Now().Add(nodetest.Patience)
	for !strings.Contains(n.Standstill(), text) {
		if time.Now().After(deadline) {
			t.Fatalf("it says %q, want %q", n.Standstill(), text)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func clusterID(t *testing.T, n *node.Node) string {
	t.Helper()
	status, err := n.ClusterStatus(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return status.ClusterID
}

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	t.Cleanup(cancel)
	return ctx
}

// TestNodesThatLostTheirDisksFormNoCluster has two of three nodes come back with
// empty folders, as a supervisor starts them on new disks.
func TestNodesThatLostTheirDisksFormNoCluster(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	c := nodetest.Start(t, 3, nil)
	nodetest.Eventually(t, "the cluster has data", func() error { // a stall of the machine deposes a leader
		_, err := c.Nodes[c.AwaitLeader()].RegisterProcess(t.Context(), registration("p"))
		return err
	})
	before := clusterID(t, c.Nodes[0])
	for _, i := range []int{1, 2} {
		c.Stop(i)
		if err := os.RemoveAll(c.Dir(i)); err != nil {
			t.Fatal(err)
		}
	}
	for _, i := range []int{1, 2} {
		c.StartNode(i, c.Dir(i))
	}
	for _, i := range []int{1, 2} {
		awaitStandstill(t, c.Nodes[i], "cluster "+before+" knows "+c.Peers[i].ID+" with a different data directory, and has no quorum")
		if id := clusterID(t, c.Nodes[i]); id != "" {
			t.Errorf("%s is in cluster %s", c.Peers[i].ID, id)
		}
	}
	awaitStandstill(t, c.Nodes[0], "missing this cluster's data: n2, n3")
	_, err := c.Nodes[1].RegisterProcess(t.Context(), registration("p"))
	if !errors.Is(err, registry.ErrNoLeader) || !strings.Contains(err.Error(), "holdfast recover") {
		t.Errorf("%v", err)
	}
}

// startWithoutElection starts a new cluster in which no node ever campaigns.
func startWithoutElection(t *testing.T) *nodetest.Cluster {
	c := nodetest.New(t, 3, func(config *node.Config) { config.Timing.Heartbeat, config.Timing.Election = time.Hour, time.Hour })
	for i := range c.Nodes {
		c.StartNode(i, c.Dir(i))
	}
	return c
}

func TestANewClusterSaysThatItIsForming(t *testing.T) {
	t.Parallel()
	for _, n := range startWithoutElection(t).Nodes {
		nodetest.Eventually(t, "the node has joined", func() error {
			status, err := n.ClusterStatus(t.Context())
			if strings.Contains(status.Waiting, "missing this cluster's data") {
				t.Fatalf("it says %q", status.Waiting)
			}
			if status.ClusterID == "" || !strings.Contains(status.Waiting, "the cluster is forming") {
				return errors.Join(err, errors.New(status.Waiting))
			}
			return err
		})
	}
}

func TestANewClusterSaysThatItIsFormingDuringALongElection(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	c := startWithoutElection(t)
	time.Sleep(6 * time.Second) // the greetings of the bootstrap expire
	for _, n := range c.Nodes {
		awaitStandstill(t, n, "the cluster is forming")
	}
}

// TestAClusterFormsWithoutANodeOnlyWhenToldTo starts two of three nodes; the
// third one comes in later.
func TestAClusterFormsWithoutANodeOnlyWhenToldTo(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 3, nil)
	c.StartNode(0, c.Dir(0))
	c.StartNode(1, c.Dir(1))
	for _, n := range c.Nodes[:2] {
		awaitStandstill(t, n, "waiting for n3, which is unreachable")
	}
	ctx := bounded(t)
	if err := c.Nodes[1].FormCluster(ctx, []string{"n1"}); !errors.Is(err, registry.ErrInvalidArgument) {
		t.Errorf("a node that answers was left out: %v", err)
	}
	if err := c.Nodes[1].FormCluster(ctx, []string{"n3"}); err != nil {
		t.Fatal(err)
	}
	leader := c.Nodes[c.AwaitLeader()]
	if err := leader.FormCluster(ctx, nil); err != nil {
		t.Errorf("in a formed cluster: %v", err)
	}
	c.StartNode(2, c.Dir(2))
	awaitStandstill(t, c.Nodes[2], "cluster add --id n3")
	if err := leader.AddMember(ctx, "n3", c.Peers[2].Addr, false); err != nil {
		t.Fatal(err)
	}
	if err := c.Nodes[2].AwaitLeader(ctx); err != nil {
		t.Fatal(err)
	}
	if report, err := leader.VerifyState(ctx); err != nil || !report.Agree || len(report.Members) != 3 {
		t.Errorf("%+v, %v", report, err)
	}
}

func TestOtherPeersAreReported(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2, func(config *node.Config) {
		if config.ID == "n2" {
			config.Peers = append([]node.Peer{{ID: "n9", Addr: "127.0.0.1:1"}}, config.Peers...)
		}
	})
	c.StartNode(0, c.Dir(0))
	c.StartNode(1, c.Dir(1))
	awaitStandstill(t, c.Nodes[0], "n2 was started with different --peers (n9, n1, n2) than n1 (n1, n2)")
	awaitStandstill(t, c.Nodes[1], "n1 was started with different --peers")
}

// TestNumbersGoOnAboveThoseOfEarlierClusters looks at a cluster as users have it.
func TestNumbersGoOnAboveThoseOfEarlierClusters(t *testing.T) {
	t.Parallel()
	before := cluster.FirstNumber(uint64(time.Now().UnixMilli()))
	floor := before + 1<<45
	c := nodetest.StartWithFixedLeader(t, 2, func(config *node.Config) {
		config.CountFromOne = false
		if config.ID == "n2" { // which does not form the cluster
			config.FencingFloor = floor
		}
	})
	leader := c.Nodes[c.AwaitLeader()]
	record, err := leader.RegisterProcess(t.Context(), registration("p"))
	if err != nil || record.Revision <= floor {
		t.Fatalf("revision %+v, %v; want more than %d", record, err, floor)
	}
	result, err := leader.ClaimProcessLease(t.Context(), "p", registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, 1000)
	if err != nil || result.Acquired == nil || result.Acquired.FencingToken != floor+1 {
		t.Errorf("%+v, %v; want token %d", result, err, floor+1)
	}
}

// TestAClusterSurvivesNewAddresses starts all nodes again at other addresses.
func TestAClusterSurvivesNewAddresses(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	c := nodetest.Start(t, 3, nil)
	before := clusterID(t, c.Nodes[0])
	for i := range c.Nodes {
		c.Stop(i)
	}
	for i, addr := range nodetest.FreeAddrs(t, 3) {
		c.Peers[i].Addr = addr
	}
	for i := range c.Nodes {
		c.StartNode(i, c.Dir(i))
	}
	leader := c.Nodes[c.AwaitLeader()]
	if id := clusterID(t, leader); id != before {
		t.Errorf("cluster %s, before %s", id, before)
	}
	deadline := time.Now().Add(nodetest.Patience)
	for {
		status, err := leader.ClusterStatus(t.Context())
		recorded := 0
		for i, m := range status.Members {
			if m.Addr == c.Peers[i].Addr {
				recorded++
			}
		}
		if recorded == 3 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the new addresses were not recorded: %+v, %v", status, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// TestACopyOfARunningNodeDoesNotStart runs a copied folder at another address.
func TestACopyOfARunningNodeDoesNotStart(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3, nil)
	c.Stop(0)
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(c.Dir(0))); err != nil {
		t.Fatal(err)
	}
	c.StartNode(0, c.Dir(0))
	addr := nodetest.FreeAddrs(t, 1)[0]
	copy, err := node.Start(t.Context(), node.Config{
		ID: "n1", DataDir: copied, Addr: addr, Peers: []node.Peer{{ID: "n1", Addr: addr}, c.Peers[1], c.Peers[2]}, Timing: nodetest.FastTiming,
	})
	if err == nil {
		copy.Close(context.Background())
	}
	if err == nil || !strings.Contains(err.Error(), "n1 is already running at "+c.Peers[0].Addr) {
		t.Errorf("%v", err)
	}
}

// TestAClientStaysWithItsCluster has addresses of two clusters, as after hosts
// were used again.
func TestAClientStaysWithItsCluster(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, nil)
	ctx := bounded(t)
	own := clusterID(t, c.Nodes[0])
	addr := nodetest.FreeAddrs(t, 1)[0]
	other, err := node.Start(ctx, node.Config{ID: "n1", DataDir: t.TempDir(), Addr: addr, Peers: []node.Peer{{ID: "n1", Addr: addr}}, Timing: nodetest.FastTiming})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { other.Close(context.Background()) })
	if err := other.AwaitLeader(ctx); err != nil {
		t.Fatal(err)
	}
	t.Run("an address of another one is left out", func(t *testing.T) {
		both := dial(t, []string{addr, c.Peers[0].Addr}, client.WithCluster(own))
		if _, err := both.RegisterProcess(ctx, registration("p")); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Nodes[0].GetProcess(ctx, "p"); err != nil {
			t.Errorf("it was not written to the client's cluster: %v", err)
		}
	})
	t.Run("the first that answers is the client's", func(t *testing.T) {
		first := dial(t, []string{c.Peers[0].Addr, addr})
		if _, err := first.GetProcess(ctx, "p"); err != nil {
			t.Fatal(err)
		}
		c.Stop(0)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := first.GetProcess(short, "p"); errors.Is(err, registry.ErrNotFound) || err == nil {
			t.Errorf("another cluster answered: %v", err)
		}
	})
	t.Run("without an address of its own a call is refused, and a worker ends", func(t *testing.T) {
		lost := dial(t, []string{addr}, client.WithCluster(own))
		if _, err := lost.RegisterProcess(ctx, registration("q")); !errors.Is(err, registry.ErrOtherCluster) {
			t.Errorf("%v", err)
		}
		worker := work.NewWorker(lost)
		work.Handle(worker, "any", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
		if err := worker.Run(ctx); !errors.Is(err, registry.ErrOtherCluster) {
			t.Errorf("the worker ended with %v", err)
		}
	})
}
