package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/cluster/internal/readindex"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// The members' wall clocks are compared so that no single one can move the cluster's clock, which
// determines what pruning deletes.
const (
	// clocksWait is the timeout for collecting the members' clocks. Once a majority has responded,
	// the others get only clocksGrace more.
	clocksWait  = 500 * time.Millisecond
	clocksGrace = 50 * time.Millisecond
)

// wallClocks collects the members' wall clocks in epoch milliseconds, omitting members that do not
// respond in time. majority is the latest time that a majority of voters has reached, or 0 if no
// majority responded.
func (n *Node) wallClocks(ctx context.Context) (clocks map[string]uint64, majority uint64) {
	ctx, cancel := context.WithTimeout(ctx, clocksWait)
	defer cancel()
	type answer struct {
		id string
		ms uint64
	}
	servers := n.raft.servers()
	answers := make(chan answer, len(servers))
	for _, server := range servers {
		go func() {
			if string(server.ID) == n.config.ID {
				answers <- answer{n.config.ID, n.config.Clock.WallMs()}
				return
			}
			status, err := n.config.Peers.NodeStatus(ctx, string(server.ID))
			if err != nil {
				status.WallMs = 0
			}
			answers <- answer{string(server.ID), status.WallMs}
		}()
	}
	clocks = make(map[string]uint64)
	for range servers {
		select {
		case a := <-answers:
			if a.ms == 0 {
				continue
			}
			clocks[a.id] = a.ms
			if before := majority; before == 0 {
				if majority = majorityClock(servers, clocks); majority > 0 {
					defer time.AfterFunc(clocksGrace, cancel).Stop()
				}
			}
		case <-ctx.Done():
			return clocks, majorityClock(servers, clocks)
		}
	}
	return clocks, majorityClock(servers, clocks)
}

func majorityClock(servers []raft.Server, clocks map[string]uint64) uint64 {
	var voters []uint64
	for _, server := range servers {
		if server.Suffrage == raft.Voter {
			voters = append(voters, clocks[string(server.ID)])
		}
	}
	return readindex.Quorum(voters)
}

// takeoverStamp returns the timestamp of a takeover entry. If no majority responds, the takeover
// does not advance the cluster's clock, which is harmless. A state that has no time yet takes this
// node's.
func (n *Node) takeoverStamp(ctx context.Context) uint64 {
	_, majority := n.wallClocks(ctx)
	if majority == 0 && n.replica.position().ClockMs == 0 {
		return n.config.Clock.WallMs()
	}
	return majority
}

// watchClocks raises an alarm on the leader for every skewed clock, including the cluster's own.
func (n *Node) watchClocks() {
	told := make(map[string]time.Time)
	for range ticks(n.living, n.config.Limits.LagInterval) {
		if !n.leader.isServing() {
			clear(told)
			continue
		}
		clocks, majority := n.wallClocks(n.living)
		if majority == 0 {
			continue
		}
		look := func(whose string, off bool, advice string, args ...any) {
			if !off {
				delete(told, whose)
			} else if time.Since(told[whose]) > health.AlarmRepeat {
				told[whose] = time.Now()
				n.alarms.raise(watchdogClock, advice, args...)
			}
		}
		for id, ms := range clocks {
			look(id, gapMs(ms, majority) > health.MaxClockSkewMs, "member's clock is skewed from the majority: synchronize it, for example with NTP",
				"member", id, "its_time", time.UnixMilli(int64(ms)).UTC(), "majority", time.UnixMilli(int64(majority)).UTC())
		}
		state := n.replica.position().ClockMs
		look("", state > majority+health.MaxClockSkewMs, "cluster clock is ahead of the members' clocks, so pruning is suspended: run `holdfast cluster reset-clock`",
			"cluster_time", time.UnixMilli(int64(state)).UTC(), "majority", time.UnixMilli(int64(majority)).UTC())
	}
}

func gapMs(a, b uint64) uint64 { return max(a, b) - min(a, b) }

// PruneTerminalProcesses implements [registry.Retention]. It deletes nothing while the cluster's
// clock is ahead of the members' clocks, since a process that has just finished would look old.
func (n *Node) PruneTerminalProcesses(ctx context.Context, cutoffEpochMs uint64) (registry.ProcessPruneReport, error) {
	if err := n.mayPrune(ctx); err != nil {
		return registry.ProcessPruneReport{}, err
	}
	return n.Registry.PruneTerminalProcesses(ctx, cutoffEpochMs)
}

// PruneProcesses implements [registry.Pruning], with the same clock check as
// [Node.PruneTerminalProcesses].
func (n *Node) PruneProcesses(ctx context.Context, cutoffEpochMs uint64, filter registry.ProcessListFilter) (registry.ProcessPruneReport, error) {
	if err := n.mayPrune(ctx); err != nil {
		return registry.ProcessPruneReport{}, err
	}
	return n.Registry.PruneProcesses(ctx, cutoffEpochMs, filter)
}

func (n *Node) mayPrune(ctx context.Context) error {
	if n.leader.serving(ctx) == nil {
		return nil // the call itself is rejected
	}
	_, err := n.checkClock(ctx)
	if err != nil {
		n.leader.answer(ctx, nil)
	}
	return err
}

// checkClock returns the majority's time. It fails if the cluster's clock is ahead of that time, or
// if no majority responds.
func (n *Node) checkClock(ctx context.Context) (majority uint64, err error) {
	if _, majority = n.wallClocks(ctx); majority == 0 {
		return 0, registry.Errorf(registry.CodeOverloaded, registry.Fields{RetryAfterMs: new(uint64(1000))},
			"a majority of voters did not report their time within %v: nothing was changed, try again", clocksWait)
	}
	if state := n.replica.position().ClockMs; state > majority+health.MaxClockSkewMs {
		return majority, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "clock", Limit: &majority, Value: &state},
			"the cluster clock is %v ahead of the members' clocks, so nothing was deleted: run `holdfast cluster reset-clock`, then try again",
			(time.Duration(state-majority) * time.Millisecond).Round(time.Second))
	}
	return majority, nil
}

// MendClock implements [registry.Admin]. It resets the cluster's clock to the majority's time.
func (n *Node) MendClock(ctx context.Context) error {
	if !n.leader.isServing() {
		n.leader.answer(ctx, nil)
		return n.leader.notLeader()
	}
	majority, err := n.checkClock(ctx)
	if majority == 0 {
		n.leader.answer(ctx, nil)
		return err
	}
	_, err = n.Propose(ctx, always(&fsm.MendClock{ClockMs: majority}))
	return err
}
