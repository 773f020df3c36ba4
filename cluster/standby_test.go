package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// startStandby starts the node s1.
func (c *testCluster) startStandby() *Node {
	c.t.Helper()
	c.leader()
	return c.start("s1", nil)
}

// addStandby starts the node s1, and adds it as a standby.
func (c *testCluster) addStandby() *Node {
	c.t.Helper()
	standby := c.startStandby()
	if err := c.leader().AddStandby(c.t.Context(), "s1", "mem-s1"); err != nil {
		c.t.Fatal(err)
	}
	return standby
}

func memberStatus(t *testing.T, asked *Node, id string) (registry.MemberStatus, []registry.Finding) {
	t.Helper()
	status, err := asked.ClusterStatus(t.Context())
	i := slices.IndexFunc(status.Members, func(m registry.MemberStatus) bool { return m.ID == id })
	if err != nil || i < 0 {
		t.Fatalf("%s does not list %s: %+v, %v", asked.config.ID, id, status, err)
	}
	return status.Members[i], slices.DeleteFunc(status.Findings, func(f registry.Finding) bool { return f.Node != id })
}

func wantRejection(t *testing.T, err error, code registry.Code, text string) {
	t.Helper()
	if registry.CodeOf(err) != code || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %v with %q", err, code, text)
	}
}

func TestAddStandby_RoleNeverChanges(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, steady)
		hashBefore := c.leader().MembersHash()
		standby := c.addStandby()
		old := c.leader()
		// The next leader has only the replicated record.
		if err := old.TransferLeadership(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		leader := c.leader(old.config.ID)
		if err := leader.AddStandby(t.Context(), "s1", "mem-s1"); err != nil {
			t.Errorf("repeating the call: %v", err)
		}
		wantRejection(t, leader.AddMember(t.Context(), "s1", "mem-s1", true), registry.CodeInvalidArgument, "is a standby")
		wantRejection(t, leader.AddStandby(t.Context(), old.config.ID, old.config.Addr), registry.CodeInvalidArgument, "cannot become a standby")
		wantRejection(t, leader.TransferLeadership(t.Context(), "s1"), registry.CodeInvalidArgument, "not a voter")

		if m, findings := memberStatus(t, leader, "s1"); m.Voter || !m.Standby || len(findings) > 0 {
			t.Errorf("the standby has the status %+v, and the findings %+v", m, findings)
		}
		if !standby.IsStandby() || leader.IsStandby() {
			t.Error("a node mistakes its own role")
		}
		for _, n := range []*Node{leader, standby} {
			if _, addrs := n.MemberAddrs(t.Context()); len(addrs) != 3 || slices.Contains(addrs, "mem-s1") || n.MembersHash() != hashBefore {
				t.Errorf("%s tells clients of %q, with the hash %d instead of %d", n.config.ID, addrs, n.MembersHash(), hashBefore)
			}
		}
		if err := leader.RemoveMember(t.Context(), "s1", false); err != nil {
			t.Fatal(err)
		}
		if err := <-c.fatals; !errors.Is(err, ErrRemoved) {
			t.Errorf("the removed standby: %v, want ErrRemoved", err)
		}
	})
}

// An initial member that `cluster init` has left out is such a voter.
func TestAddStandby_RejectsAVoterWithoutARecord(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, steady)
		leader := c.leader()
		if err := leader.raft.AddVoter("s1", raftAddress("s1", "mem-s1"), 0, 0).Error(); err != nil {
			t.Fatal(err)
		}
		c.start("s1", nil)
		wantRejection(t, leader.AddStandby(t.Context(), "s1", "mem-s1"), registry.CodeInvalidArgument, "cannot become a standby")
		if err := leader.AddMember(t.Context(), "s1", "mem-s1", false); err != nil {
			t.Errorf("adding it as a voter: %v", err)
		}
	})
}

// slowPeers reports a standby's status late, as a distant link does, or never.
type slowPeers struct {
	Peers
	delay *atomic.Int64
}

func (p slowPeers) NodeStatus(ctx context.Context, id string) (registry.NodeStatus, error) {
	status, err := p.Peers.NodeStatus(ctx, id)
	if id != "s1" {
		return status, err
	}
	select {
	case <-time.After(time.Duration(p.delay.Load())):
		return status, err
	case <-ctx.Done():
		return registry.NodeStatus{}, ctx.Err()
	}
}

func TestAddStandby_SucceedsFarBehindABusyLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var delay atomic.Int64
		delay.Store(int64(500 * time.Millisecond))
		c := newTestCluster(t, 1, func(config *Config) { config.Peers = slowPeers{config.Peers, &delay} })
		leader := c.leader()
		mustRegister(t, leader, "earlier")
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		written := make(chan struct{})
		defer func() {
			cancel()
			<-written
		}()
		go func() {
			defer close(written)
			for range ticks(ctx, 500*time.Millisecond/(2*catchUpGap)) {
				_, _ = leader.Propose(ctx, anyCommand) // the last one is canceled
			}
		}()
		standby := c.startStandby()
		if err := leader.AddStandby(ctx, "s1", "mem-s1"); err != nil {
			t.Fatal(err)
		}
		if _, err := standby.GetProcess(registry.WithReadLevel(ctx, registry.Stale), "earlier"); err != nil {
			t.Errorf("the standby lacks a write that preceded the call: %v", err)
		}
	})
}

func TestAddStandby_ReportsANodeThatGetsNoLog(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, nil)
		mustRegister(t, c.leader(), "earlier")
		c.startStandby()
		c.partition("s1")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantRejection(t, c.leader().AddStandby(ctx, "s1", "mem-s1"), registry.CodeOutcomeUnknown, "was added as a standby but has not caught up")
		c.heal("s1")
		if err := c.leader().AddStandby(t.Context(), "s1", "mem-s1"); err != nil {
			t.Errorf("resuming: %v", err)
		}
	})
}

func TestStandby_IsNoPartOfAQuorum(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, steady)
		standby := c.addStandby()
		leader := c.leader()
		term := standby.CurrentTerm()
		for _, follower := range c.others(leader) {
			c.stop(follower.config.ID)
		}
		if _, err := leader.Propose(short(t), anyCommand); err == nil {
			t.Error("the leader and the standby committed a write")
		}
		if err := leader.Read(short(t), func(fsm.View) {}); err == nil {
			t.Error("the leader and the standby confirmed a read")
		}
		c.stop(leader.config.ID)
		c.eventually("the standby reports the lost quorum", func() bool { return strings.Contains(standby.Standstill(), "has no quorum") })
		if state := standby.raft.State(); state != raft.Follower || standby.CurrentTerm() != term {
			t.Errorf("the standby is a %v in term %d, and was a follower in term %d", state, standby.CurrentTerm(), term)
		}

		// Without a leader, a restarted node has not applied the record.
		c.stop("s1")
		m, findings := memberStatus(t, c.start("s1", nil), "s1")
		if !m.Standby || strings.Contains(fmt.Sprint(findings), "cluster add") {
			t.Errorf("after a restart, the standby has the status %+v, and the findings %+v", m, findings)
		}
	})
}

func TestStandby_SilentOneHoldsUpOnlyAnUpgrade(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var delay atomic.Int64
		c := newTestCluster(t, 3, func(config *Config) {
			steady(config)
			config.TrailingLogs, config.Peers = 1, slowPeers{config.Peers, &delay}
		})
		standby := c.addStandby()
		leader := c.leader()
		if poll := leader.wallClocks(t.Context()); len(poll.members) != 3 {
			t.Errorf("a takeover would wait for the clocks of %v", poll.members)
		}
		standby.snapshots.taking.Add(1)
		if leader.snapshots.peerIsTaking() {
			t.Error("the leader's snapshot would wait for the standby's")
		}
		standby.snapshots.taking.Add(-1)

		c.partition("s1")
		delay.Store(int64(time.Hour))
		for i := range 2 * markDistance {
			mustRegister(t, leader, fmt.Sprint("p", i))
		}
		if err := leader.TakeSnapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		if first, err := leader.log.FirstIndex(); err != nil || first <= standby.raft.LastIndex() {
			t.Errorf("the log begins at %d (%v), although the standby has only %d", first, err, standby.raft.LastIndex())
		}
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		report, err := leader.VerifyState(ctx)
		if last := report.Members[3]; err != nil || ctx.Err() != nil || !report.Agree || !last.Standby || last.Error == "" {
			t.Errorf("verifying: %+v, %v, %v", report, err, ctx.Err())
		}
		if _, findings := memberStatus(t, leader, "s1"); len(findings) != 1 || findings[0].Check != "standby" {
			t.Errorf("the findings are %+v", findings)
		}
		if format, holders := leader.members.readableFormat(t.Context()); format != 0 || !strings.Contains(holders, "s1") {
			t.Errorf("an upgrade to format %d is blocked by %q, want the standby to block any", format, holders)
		}

		c.heal("s1")
		delay.Store(0)
		c.eventually("the standby has the state of the others", func() bool {
			report, err := leader.VerifyState(t.Context())
			return err == nil && report.Agree && report.Members[3].Hash != ""
		})
		// It has learned its role from the snapshot.
		if isStandby, _ := standby.replica.standby("s1"); !isStandby {
			t.Error("the snapshot lacks the standby's record")
		}
	})
}

// wrongHash makes a standby seem to have diverged.
type wrongHash struct{ Peers }

func (p wrongHash) StateHash(ctx context.Context, id string, index uint64) (string, error) {
	if id == "s1" {
		return "another", nil
	}
	return p.Peers.StateHash(ctx, id, index)
}

func TestVerifyState_DivergedStandbyFails(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, func(config *Config) { config.Peers = wrongHash{config.Peers} })
		c.addStandby()
		if report, err := c.leader().VerifyState(t.Context()); err != nil || report.Agree {
			t.Errorf("%+v, %v", report, err)
		}
	})
}
