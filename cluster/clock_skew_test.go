package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/registry"
)

const yearMs = 365 * 24 * hourMs

// TestClusterClock_IgnoresOneWrongClock elects a node whose clock is years ahead. The cluster's clock
// follows the other two.
func TestClusterClock_IgnoresOneWrongClock(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		c := newTimeCluster(t, 3)
		leader := c.leader()
		wrong := "n2"
		if leader.config.ID == wrong {
			wrong = "n3"
		}
		before := leader.replica.position().ClockMs
		c.clocks[wrong].add(10*yearMs, 0)
		next := c.move(leader, wrong, false, 0)
		if after := next.replica.position().ClockMs; after > before+2*hourMs {
			t.Errorf("%s led, and the clock went from %d to %d", wrong, before, after)
		}
		if _, err := next.PruneTerminalProcesses(t.Context(), 1); err != nil {
			t.Errorf("a prune by a right clock: %v", err)
		}
	})
}

// TestMendClock_ResetsClockThatIsAhead checks that a cluster clock that is ahead blocks pruning, and can
// be reset without a leader change.
func TestMendClock_ResetsClockThatIsAhead(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		c := newTimeCluster(t, 1)
		c.leader()
		c.clocks["n1"].add(10*yearMs, 0)
		c.stop("n1")
		c.start("n1", c.peers)
		n := c.leader()
		ahead := n.replica.position()
		c.clocks["n1"].add(-10*yearMs, 0)
		mustRegister(t, n, "p")
		if _, err := n.CompleteProcess(t.Context(), "p", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := n.PruneTerminalProcesses(t.Context(), ahead.ClockMs+1); registry.CodeOf(err) != registry.CodeInvalidArgument {
			t.Fatalf("a prune by a clock that is ahead: %v", err)
		}
		if err := n.MendClock(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.pass(1000)
		if _, err := n.Propose(t.Context(), anyCommand); err != nil {
			t.Fatal(err)
		}
		mended := n.replica.position()
		if want := c.clocks["n1"].WallMs(); mended.ClockMs != want {
			t.Errorf("the clock was %d, is %d, and should be %d", ahead.ClockMs, mended.ClockMs, want)
		}
		if mended.LeaseTimeMs < ahead.LeaseTimeMs || mended.Revision < ahead.Revision || mended.Fencing < ahead.Fencing {
			t.Errorf("something went back from %+v to %+v", ahead, mended)
		}
		if report, err := n.PruneTerminalProcesses(t.Context(), mended.ClockMs+1); err != nil || report.PrunedProcesses != 0 {
			t.Errorf("what was dated ahead is kept: %+v (%v)", report, err)
		}
	})
}

// With one voter down, either of two clocks that disagree may be the wrong one.
func TestClockAlarm_NamesOnlyAMemberThatAMajorityContradicts(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		c := newTimeCluster(t, 3, func(config *Config) { config.Limits.LagInterval = time.Hour })
		leader := c.leader()
		slow, third := c.others(leader)[0].config.ID, c.others(leader)[1].config.ID
		now := int64(leader.replica.position().ClockMs)
		for id, ms := range map[string]int64{leader.config.ID: now, third: now, slow: now - 5*hourMs} {
			c.clocks[id].add(ms-int64(c.clocks[id].WallMs()), 0)
		}
		blamed := func() (subjects []string) {
			c.eventually("all running members report their clocks", func() bool {
				clocks := leader.wallClocks(t.Context())
				subjects = nil
				clocks.check(uint64(now), func(subject string, off bool, _ string, _ ...any) {
					if off {
						subjects = append(subjects, subject)
					}
				})
				return len(clocks.members) == len(c.others(nil))
			})
			return subjects
		}
		if got := blamed(); !slices.Equal(got, []string{"member " + slow}) {
			t.Errorf("with all voters up, the alarms are about %q, want only %s", got, slow)
		}
		c.stop(third)
		if got := blamed(); !slices.Equal(got, []string{"voters"}) {
			t.Errorf("with one voter down, the alarms are about %q, want only the voters' disagreement", got)
		}
		if _, err := leader.PruneTerminalProcesses(t.Context(), 1); err == nil || !strings.Contains(err.Error(), "synchronize") {
			t.Errorf("with one voter down, pruning returns %v, want advice to synchronize the clocks", err)
		}
	})
}

func TestClockAlarm_IsRaisedWheneverPruningIsSuspended(t *testing.T) {
	const now = yearMs
	poll := clockPoll{majority: now, ceiling: now + 40_000}
	for aheadMs, want := range map[uint64][]string{60_000: nil, 90_000: {"voters"}, 101_000: {"cluster"}} {
		var got []string
		poll.check(now+aheadMs, func(subject string, skewed bool, _ string, _ ...any) {
			if skewed {
				got = append(got, subject)
			}
		})
		if !slices.Equal(got, want) {
			t.Errorf("%d ms ahead, the alarms are about %q, want %q", aheadMs, got, want)
		}
	}
}

func TestClockAlarm_IsRaisedForSkewedMembers(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		c := newTimeCluster(t, 3, steady, func(config *Config) { config.Limits.LagInterval = 10 * time.Millisecond })
		c.eventually("n2 and n3 are reported", func() bool { return alarms(c.leader(), watchdogClock) >= 2 })
	})
}
