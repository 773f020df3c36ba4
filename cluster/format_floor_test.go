package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// disguisedPeers lets n3 pass for a node that reads another format. The tests in internal/e2e use
// the binary of a real release.
type disguisedPeers struct {
	testPeers
	reads *atomic.Uint32
}

func (p disguisedPeers) Meet(_ context.Context, id, _ string) error {
	from, to := p.c.network.identity(p.from), p.c.network.identity(id)
	if from == nil || to == nil {
		return errUnreachable
	}
	_, _, instanceID := from.Self()
	_, _, other := to.Self()
	to.Greeted(p.from, instanceID, false, p.disguise(p.from, from.Greeting(id, other)))
	from.Greeted(id, other, true, p.disguise(id, to.Greeting(p.from, instanceID)))
	return nil
}

func (p disguisedPeers) disguise(sender string, text []byte) []byte {
	var g greeting
	if sender != "n3" || json.Unmarshal(text, &g) != nil {
		return text
	}
	g.Status.Version, g.Status.Format, g.Status.ReadsFormat = "old", 1, p.reads.Load()
	text, _ = json.Marshal(g)
	return text
}

// oldCluster has elected a leader in format 1, as a cluster on old data directories does. That leader
// waits for n3, which seems to be starting.
type oldCluster struct {
	*testCluster
	n3Reads atomic.Uint32
}

func newOldCluster(t *testing.T) *oldCluster {
	c := new(oldCluster)
	c.testCluster = newTestCluster(t, 3, func(config *Config) {
		config.Peers = disguisedPeers{config.Peers.(testPeers), &c.n3Reads}
		// Only the other two see the disguise, so n3 must not lead.
		if config.ID == "n3" {
			config.Timing.Heartbeat, config.Timing.Election = time.Hour, time.Hour
		}
	})
	c.wantOldFormat()
	return c
}

func (c *oldCluster) wantOldFormat() {
	c.t.Helper()
	time.Sleep(10 * time.Second)
	for _, n := range c.others(nil) {
		if at := n.replica.position(); at.Format != 1 || at.ClusterID == "" || n.leader.isServing() {
			c.t.Fatalf("%s is at %+v, and serves: %v", n.config.ID, at, n.leader.isServing())
		}
	}
}

// nextFatal returns nil if no node stops.
func (c *testCluster) nextFatal() error {
	select {
	case err := <-c.fatals:
		return err
	case <-time.After(patience):
		return nil
	}
}

func wantRollRejected(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, errRollingUpgrade) || !strings.Contains(err.Error(), "n3 (version old, up to format 6)") || !strings.Contains(err.Error(), "stop all nodes") {
		t.Errorf("got %v, want an error that names n3 and the step", err)
	}
}

func TestFormatFloor_NewClusterServesNewestFormat(t *testing.T) {
	simulate(t, func(t *testing.T) {
		if format := newTestCluster(t, 3, nil).leader().replica.position().Format; format != fsm.NewestFormat {
			t.Errorf("the first leader serves format %d", format)
		}
	})
}

func TestFormatFloor_MajorityRaisesOldFormat(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newOldCluster(t)
		c.stop("n3")
		if format := c.leader().replica.position().Format; format < fsm.OldestServedFormat {
			t.Fatalf("the leader serves format %d", format)
		}
		// The state of a restarted node has format 1 until it has replayed its log.
		c.n3Reads.Store(6)
		c.start("n3", c.peers)
		for _, id := range []string{"n1", "n2"} {
			c.stop(id)
		}
		for _, id := range []string{"n1", "n2"} {
			c.start(id, c.peers)
		}
		c.register("served although an old node has returned")
	})
}

func TestFormatFloor_NodeDoesNotStartBesideOldMember(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newOldCluster(t)
		c.stop("n1")
		c.stop("n2")
		c.n3Reads.Store(6)
		_, err := c.open("n1", c.peers)
		wantRollRejected(t, err)
	})
}

func TestFormatFloor_NodeExitsWhenOldMemberStartsLater(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newOldCluster(t)
		for _, peer := range c.peers {
			c.stop(peer.ID)
		}
		c.n3Reads.Store(6)
		c.start("n1", c.peers)
		c.partition("n1")
		c.start("n3", c.peers)
		c.partition("n3")
		wantRollRejected(t, c.nextFatal())
	})
}

// The follower exits too, because a leader of 0.7.0 would serve an old format without this check.
func TestFormatFloor_LeaderAndFollowerExitBesideOldMember(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newOldCluster(t)
		c.n3Reads.Store(6)
		wantRollRejected(t, c.nextFatal())
		wantRollRejected(t, c.nextFatal())
		c.wantOldFormat()
	})
}

func TestFormatFloor_NoBootstrapWithOldFounder(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var reads atomic.Uint32
		reads.Store(6)
		c := newTestCluster(t, 0, func(config *Config) { config.Peers = disguisedPeers{config.Peers.(testPeers), &reads} })
		founders := []Peer{{ID: "n1", Addr: "mem-n1"}, {ID: "n3", Addr: "mem-n3"}}
		c.start("n3", founders)
		n := c.start("n1", founders)
		wantRollRejected(t, c.nextFatal())
		if !n.handshakes.unjoined() {
			t.Error("the node has bootstrapped a cluster")
		}
	})
}

func TestFormatFloor_OldFormatCannotBeHeld(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 0, func(config *Config) { config.ReadsFormat = fsm.OldestServedFormat - 1 })
		if _, err := c.open("n1", nil); err == nil || !strings.Contains(err.Error(), "cannot be held") {
			t.Errorf("got %v", err)
		}
	})
}

func TestRejectOldNodes_NotAfterAnotherHasRaisedTheFormat(t *testing.T) {
	const served = fsm.OldestServedFormat
	nodes := map[string]registry.NodeStatus{"n1": {Format: 1, ReadsFormat: served - 1}, "n2": {Format: served, ReadsFormat: served}}
	if err := rejectOldNodes(nodes); err != nil {
		t.Error(err)
	}
}

// A raise of the format visits every job, which can take longer than the takeover's watchdog allows.
func TestStallTimer_LongEntryIsProgress(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := newTestCluster(t, 1, noRecords).leader()
		stalledFor := n.stallTimer(time.Hour, new(atomic.Uint64))
		for _, applying := range []bool{true, false} {
			n.replica.applying.Store(applying)
			stalledFor()
			time.Sleep(time.Millisecond)
			if stalled := stalledFor(); (stalled == 0) != applying {
				t.Errorf("stalled for %v while applying is %v", stalled, applying)
			}
		}
	})
}
