package soak

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
)

// faultOrder is fixed, so that a run of 20 minutes has every fault.
var faultOrder = []string{"partition", "kill-workers", "kill-nodes", "pause-workers", "pause", "kill-services", "slow"}

// injectFault injects the next fault, heals it, and waits until every node serves again (G12).
func (s *soak) injectFault(ctx context.Context) error {
	// Otherwise the leader would always be the node that is never killed.
	leader := s.random.IntN(s.cluster.Len())
	if err := s.makeLeader(ctx, leader); err != nil {
		return err
	}
	number := len(s.result.Faults)
	world := &nemesis.World{Cluster: s.cluster, Network: s.network}
	fault, err := s.drawFault(faultOrder[number%len(faultOrder)], world, s.cluster.Node(leader))
	if err != nil {
		return err
	}
	s.logf("fault %d: %s, for %v", number+1, fault.Detail, fault.Hold)
	s.result.Faults = append(s.result.Faults, Fault{Detail: fault.Detail, From: s.elapsed()})
	defer func() { s.result.Faults[number].To = s.elapsed() }()
	if err := fault.Begin(ctx); err != nil {
		return err
	}
	if !retry.Sleep(ctx, fault.Hold) {
		return ctx.Err()
	}
	if fault.End != nil {
		if err := fault.End(ctx); err != nil {
			return err
		}
	}
	if err := world.Heal(); err != nil {
		return err
	}
	if findings := world.Findings(); len(findings) > 0 {
		return violation("%s", findings[0].Detail)
	}
	return s.insist(ctx, "recover from the fault", s.cluster.AwaitReady)
}

func (s *soak) drawFault(name string, world *nemesis.World, leader *localcluster.Node) (nemesis.Fault, error) {
	switch name {
	case "kill-nodes":
		victims := s.cluster.Nodes()[measuredNode+1:]
		detail := "kill a majority"
		if leader != s.cluster.Node(measuredNode) {
			victims = []*localcluster.Node{leader}
			detail = "kill " + leader.ID + " (leader)"
		}
		// After a long outage, a node needs a snapshot to catch up.
		hold := time.Duration(1+s.random.IntN(40)) * time.Second
		return newFault(detail, hold, victims, (*localcluster.Node).Kill, (*localcluster.Node).Start), nil
	case "kill-workers":
		return newFault("kill the second workers", time.Second, s.otherWorkers, (*process).kill, (*process).start), nil
	case "pause-workers":
		if s.random.IntN(2) == 0 {
			return newFault("pause the first workers", 2*leaseTTL, s.measuredWorkers, (*process).pause, (*process).resume), nil
		}
		return newFault("pause the second workers", 2*leaseTTL, s.otherWorkers, (*process).pause, (*process).resume), nil
	case "kill-services":
		return newFault("kill the archiver and the relay", time.Second, s.services, (*process).kill, (*process).start), nil
	}
	chosen, err := nemesis.ByNames(name)
	if err != nil {
		return nemesis.Fault{}, err
	}
	return chosen[0].Draw(world, s.random, leader), nil
}

func newFault[T any](detail string, hold time.Duration, victims []T, begin, end func(T) error) nemesis.Fault {
	return nemesis.Fault{
		Detail: detail,
		Hold:   hold,
		Begin:  func(context.Context) error { return forEach(victims, begin) },
		End:    func(context.Context) error { return forEach(victims, end) },
	}
}

func (s *soak) makeLeader(ctx context.Context, index int) error {
	id := s.cluster.Node(index).ID
	return s.insist(ctx, fmt.Sprint("transfer leadership to ", id), func(ctx context.Context) error {
		if leader, err := s.cluster.Leader(ctx); err != nil || leader == index {
			return err
		}
		return s.admin.TransferLeadership(ctx, id)
	})
}
