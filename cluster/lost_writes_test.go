package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

var claimant = registry.LeaseOwnerIdentity{OwnerID: "claimant", IncarnationID: "i"}

// claimsAfter claims work as a client that has seen the given positions.
func claimsAfter(ctx context.Context, n *Node, seen ...registry.Position) error {
	options := registry.CallOptions{Seen: &registry.Seen{Positions: seen, FencingToken: 5000}}
	_, err := n.ClaimProcessLease(registry.WithOptions(ctx, options), "p", claimant, 5000)
	return err
}

// awaitHistory waits until positions have a history ID, and returns the current position.
func awaitHistory(c *testCluster) (at registry.Position) {
	c.t.Helper()
	c.eventually("positions have words", func() bool {
		p := c.leader().replica.position()
		at = registry.Position{Revision: p.Revision, Word: p.Word}
		return p.Word != 0
	})
	return at
}

func TestLostWrites_ClientThatSawThemGetsNoWork(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, nil)
		leader, ctx := c.leader(), t.Context()
		mustRegister(t, leader, "p")
		own := awaitHistory(c)
		var info registry.AnswerInfo
		if err := leader.Read(registry.WithAnswerInfo(ctx, &info), func(fsm.View) {}); err != nil || info.Word != own.Word {
			t.Errorf("a read is answered with the word %d, want %d (%v)", info.Word, own.Word, err)
		}
		lost := registry.Position{Revision: 1000, Word: 7}
		const beyond = 1 << 52 // no cluster has come to that
		for name, seen := range map[string][]registry.Position{
			"nothing": nil, "what the state has": {own}, "format 1": {{Revision: 1000}}, "a revision that cannot be": {own, {Revision: beyond, Word: 7}},
		} {
			if err := claimsAfter(ctx, leader, seen...); err != nil {
				t.Errorf("who has seen %s: %v", name, err)
			}
		}
		if got := leader.missing.unaccepted(); got != (registry.MissingWrites{}) || alarms(leader, watchdogMissing) != 0 {
			t.Fatalf("nothing is lost, and the leader says %+v", got)
		}

		options := registry.CallOptions{Seen: &registry.Seen{Positions: []registry.Position{lost, own}, FencingToken: beyond}}
		seen := registry.WithOptions(ctx, options)
		claim := operation.ClaimProcessLease{ProcessID: "p", Owner: claimant, TTLMs: 5000}
		event := operation.AppendEvent{ProcessID: "p", Request: registry.ProcessEventAppendRequest{EventType: "note", Payload: registry.JSON(`1`)}}
		observed := registry.ProcessLease{ProcessID: "p", Owner: claimant, LeaseToken: "t", FencingToken: 1}
		for name, call := range map[string]func() error{
			"ClaimNext": func() error {
				_, err := leader.ClaimNext(seen, registry.ClaimNextRequest{Owner: claimant, TTLMs: 5000, Limit: 1, WaitMs: registry.MaxClaimWaitMs})
				return err
			},
			"ClaimProcessLease": func() error { return claimsAfter(ctx, leader, lost) },
			"ReclaimProcessLease": func() error {
				_, err := leader.ReclaimProcessLease(seen, "p", claimant, observed, registry.VerdictDead, 5000)
				return err
			},
			"Batch": func() error {
				_, err := leader.Batch(seen, []registry.Operation{event, claim})
				return err
			},
		} {
			if err := call(); !errors.Is(err, registry.ErrHistoryLost) || !registry.IsDefinite(err) {
				t.Errorf("%s: %v", name, err)
			}
		}
		if _, err := leader.Batch(seen, []registry.Operation{event}); err != nil {
			t.Errorf("a batch that asks for no work: %v", err)
		}
		got := leader.missing.unaccepted()
		if got.SinceMs == 0 || got != (registry.MissingWrites{Revision: 1000, Word: 7, FencingToken: 5000, OwnerID: "claimant", SinceMs: got.SinceMs}) {
			t.Errorf("the leader remembers %+v", got)
		}
		if n := alarms(leader, watchdogMissing); n != 1 {
			t.Errorf("%v alarms", n)
		}

		before := leader.replica.position()
		if _, _, kept := leader.replica.hub.After(before.Revision); !kept {
			t.Fatal("the last revision is not kept")
		}
		if err := leader.AcceptLoss(ctx); err != nil {
			t.Fatal(err)
		}
		after := leader.replica.position()
		if first := FirstNumber(uint64(time.Now().Add(-time.Minute).UnixMilli())); after.Revision < first || after.Fencing < first {
			t.Errorf("numbers go on from %d and %d, which the lost history can have given", after.Revision, after.Fencing)
		}
		// A change feed that resumed from a lost revision would miss changes.
		if _, _, kept := leader.replica.hub.After(before.Revision); kept {
			t.Error("a feed of changes goes on behind an earlier revision")
		}
		for _, p := range []registry.Position{lost, {Revision: 2000, Word: 8}} {
			if err := claimsAfter(ctx, leader, p); err != nil {
				t.Errorf("afterwards, who has seen %+v: %v", p, err)
			}
		}
		if err := leader.AcceptLoss(ctx); err != nil || leader.replica.position().Revision >= after.Revision+100 {
			t.Errorf("accepted twice: %v, from %+v to %+v", err, after, leader.replica.position())
		}
	})
}

// TestLostWrites_DeposedLeaderReportsNone has a client that has seen the new leader return to the old one,
// which does not know yet that it was deposed.
func TestLostWrites_DeposedLeaderReportsNone(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, func(config *Config) {
			config.Timing = Timing{Heartbeat: time.Second, Election: time.Second, LeaderLease: time.Second}
		})
		c.register("p")
		awaitHistory(c)
		old := c.leader()
		c.partition(old.config.ID)
		next := c.leader(old.config.ID)
		mustRegister(t, next, "q")
		at := next.replica.position()
		err := claimsAfter(short(t), old, registry.Position{Revision: at.Revision, Word: at.Word})
		if code := registry.CodeOf(err); code != registry.CodeNoLeader && code != registry.CodeNotLeader {
			t.Errorf("the last leader answers %v", err)
		}
		if got := old.missing.unaccepted(); got != (registry.MissingWrites{}) {
			t.Errorf("it says that %+v is lost", got)
		}
		c.heal(old.config.ID)
		c.eventually("the client is served", func() bool {
			return claimsAfter(short(t), c.leader(), registry.Position{Revision: at.Revision, Word: at.Word}) == nil
		})
	})
}
