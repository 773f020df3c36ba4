package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

const (
	// readyTimeout bounds one check of readiness. AwaitLeader checks again after
	// readyPoll.
	readyTimeout = 2 * time.Second
	readyPoll    = 20 * time.Millisecond
	// healthPoll is the time between two checks of the health service. A node that
	// is not ready checks more often, which usually costs no call.
	healthPoll         = time.Second
	healthPollNotReady = 200 * time.Millisecond
)

var errStopping = errors.New("the node is stopping")

// checkReady makes one linearizable read, here or at the leader. A node is
// ready if that is answered, and if it has caught up since its start: before
// that it does not help a majority.
func (n *Node) checkReady(ctx context.Context) error {
	select {
	case <-n.stopping:
		return errStopping
	default:
	}
	if _, _, self := n.Leader(); self {
		return n.Read(ctx, func(fsm.View) {})
	}
	if !n.caughtUp.Load() {
		if err := n.CatchUp(ctx); err != nil {
			return fmt.Errorf("this node is catching up: %w", err)
		}
		n.caughtUp.Store(true)
		return nil
	}
	leader, _, _ := n.Leader()
	if leader == "" {
		return errors.New(n.Standstill())
	}
	_, err := n.peers.ReadIndex(ctx, leader)
	return err
}

// AwaitLeader waits until linearizable reads through this node are answered.
func (n *Node) AwaitLeader(ctx context.Context) error {
	poll := time.NewTicker(readyPoll)
	defer poll.Stop()
	for {
		attempt, cancel := context.WithTimeout(ctx, readyTimeout)
		err := n.checkReady(attempt)
		cancel()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("no leader answers: %w", err)
		case <-poll.C:
		}
	}
}

// watchHealth updates the health service until the node stops.
func (n *Node) watchHealth() {
	for {
		changed := n.LeaderChanged()
		ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
		err := n.checkReady(ctx)
		cancel()
		n.setServing(err == nil)
		wait := healthPoll
		if err != nil {
			wait = healthPollNotReady
		}
		again := time.NewTimer(wait)
		select {
		case <-n.stopping:
			again.Stop()
			return
		case <-again.C:
		case <-changed:
			again.Stop()
		}
	}
}

// setServing sets the status of the server and of each of its services.
func (n *Node) setServing(ready bool) {
	n.ready.Store(ready)
	status := healthpb.HealthCheckResponse_NOT_SERVING
	if ready {
		status = healthpb.HealthCheckResponse_SERVING
	}
	for _, service := range []string{"", pb.Registry_ServiceDesc.ServiceName, pb.Admin_ServiceDesc.ServiceName} {
		n.public.Health.SetServingStatus(service, status)
	}
}
