package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

const (
	// readyTimeout bounds one readiness check. AwaitLeader retries every readyPoll.
	readyTimeout = 2 * time.Second
	readyPoll    = 20 * time.Millisecond
	// formatPatience ends the wait in a cluster that has older members.
	formatPatience = 5 * time.Second
	// healthPoll is the interval between health checks. A node that is not ready checks more often,
	// which usually needs no RPC.
	healthPoll         = time.Second
	healthPollNotReady = 200 * time.Millisecond
)

var errStopping = errors.New("the node is shutting down")

// checkReady performs one linearizable read, locally or through the leader. A node is ready if that
// succeeds and it has caught up since it started; until then it cannot contribute to a quorum.
func (n *Node) checkReady(ctx context.Context) error {
	if n.running.Err() != nil {
		return errStopping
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

// AwaitLeader blocks until linearizable reads through this node succeed, or it begins to stop.
func (n *Node) AwaitLeader(ctx context.Context) error {
	poll := time.Tick(readyPoll)
	for {
		attempt, cancel := context.WithTimeout(ctx, readyTimeout)
		err := n.checkReady(attempt)
		cancel()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("no leader available: %w", err)
		case <-n.running.Done():
			return errStopping
		case <-poll:
		}
	}
}

// AwaitFormat is like [Node.AwaitLeader], but a cluster that has just been upgraded also has a moment
// to raise its storage format. Until then, it would reject the calls of newer features.
func (n *Node) AwaitFormat(ctx context.Context) error {
	if err := n.AwaitLeader(ctx); err != nil {
		return err
	}
	patience, cancel := context.WithTimeout(ctx, formatPatience)
	defer cancel()
	for want, format := cmp.Or(n.config.HoldFormat, fsm.NewestFormat), uint32(0); ; {
		stale := registry.WithOptions(patience, registry.CallOptions{ReadLevel: registry.Stale})
		_ = n.Read(stale, func(v fsm.View) { format = v.Position().Format }) // an error leaves it too low
		if format >= want || !retry.Sleep(patience, readyPoll) {
			return n.AwaitLeader(ctx)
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
		select {
		case <-n.running.Done():
			return
		case <-time.After(wait):
		case <-changed:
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
