package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// Time limits for the steps of Close. A failed node stops faster, because its heartbeats keep the
// others from electing a new leader.
const (
	handoverLimit = 3 * time.Second
	// stopGrace is the grace period for in-flight calls.
	stopGrace = 5 * time.Second
	// raftStopLimit applies when a hung log store or a snapshot sync keeps Raft from stopping.
	raftStopLimit   = 3 * time.Second
	failedStopLimit = time.Second
)

// Close shuts the node down gracefully, in an order that lets callers learn the outcome of their
// writes:
//
//  1. The health service and /readyz report that the node is shutting down.
//  2. A leader transfers leadership if another voter is reachable, after finishing in-flight
//     writes. New calls are rejected with NotLeader, and forwarded once there is a new leader.
//  3. The gRPC servers drain. Long polls and streams are canceled immediately, and each connection
//     closes after its last response. New connections are closed before they carry a call, so their
//     callers know that nothing happened.
//  4. Raft stops.
//  5. The HTTP server, peer connections, listener and storage are closed.
//
// Leadership is transferred first because followers forward writes to this node until then. Calls
// that exceed the time limits are aborted.
func (n *Node) Close(ctx context.Context) error {
	n.closeOnce.Do(func() { n.closeErr = n.close(ctx) })
	return n.closeErr
}

// CloseAndWait is like [Node.Close], but also waits for a Raft that is slow to stop. Call it if this process
// may open the data directory again.
func (n *Node) CloseAndWait(ctx context.Context) error {
	if err := n.Close(ctx); err != nil {
		return err
	}
	select {
	case <-n.storageClosed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("node %s: raft has not stopped yet: %w", n.config.ID, ctx.Err())
	}
}

func (n *Node) close(ctx context.Context) error {
	grace, raftLimit := stopGrace, raftStopLimit
	if n.failed.Load() {
		grace, raftLimit = failedStopLimit, failedStopLimit
	}
	n.beginStop()
	n.public.Health.Shutdown()
	n.handOver(ctx)
	n.drain(ctx, grace)
	raftEnded := make(chan struct{})
	stopped := n.stopRaft(raftLimit, raftEnded)
	if n.http != nil {
		httpCtx, cancel := context.WithTimeout(ctx, failedStopLimit)
		defer cancel()
		if err := n.http.Shutdown(httpCtx); err != nil {
			n.http.Close()
		}
	}
	err := errors.Join(stopped, n.conns.Close(), n.rpc.Close(), n.listener.Close())
	n.serving.Wait()
	if stopped != nil {
		// The hung append would also block closing the storage.
		return err
	}
	return errors.Join(err, n.closeStorageAfter(raftEnded))
}

// closeStorageAfter leaves the files open for as long as Raft runs, because Raft panics if it cannot read
// its log. The open files also keep another node from starting in the same data directory.
func (n *Node) closeStorageAfter(raftEnded <-chan struct{}) error {
	select {
	case <-raftEnded:
		defer close(n.storageClosed)
		return n.storage.Close()
	default:
	}
	go func() {
		defer close(n.storageClosed)
		<-raftEnded
		if err := n.storage.Close(); err != nil {
			n.logger.Warn("failed to close the data directory", "error", err)
		}
	}()
	return nil
}

// handOver transfers leadership. If that fails, Close proceeds and the others hold an election.
func (n *Node) handOver(ctx context.Context) {
	if n.config.NoHandover || n.failed.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, handoverLimit)
	defer cancel()
	began := time.Now()
	to, err := n.HandOver(ctx)
	switch {
	case err != nil && n.HasPeers():
		n.logger.Warn("leadership transfer failed", "error", err)
	case to != "":
		n.logger.Info("transferred leadership", "to", to, "took", time.Since(began).Round(time.Millisecond))
	}
}

// drain stops both gRPC servers concurrently, because a call on one may be waiting for the other
// server of another node.
func (n *Node) drain(ctx context.Context, grace time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	var drained sync.WaitGroup
	drained.Go(func() { n.internal.Drain(ctx) })
	n.public.Drain(ctx)
	drained.Wait()
}

// stopRaft waits for Raft up to limit, and closes ended once Raft has stopped, which may be later.
func (n *Node) stopRaft(limit time.Duration, ended chan<- struct{}) error {
	stopped := make(chan error, 1)
	go func() {
		err := n.Node.Close()
		close(ended)
		stopped <- err
	}()
	select {
	case err := <-stopped:
		return err
	case <-time.After(limit):
	}
	if n.Writes() {
		return fmt.Errorf("node %s: raft did not stop within %v; its log store is hung", n.config.ID, limit)
	}
	// Raft is syncing or reading a large snapshot, or applying a long backlog.
	n.logger.Warn("raft did not stop in time; any partial snapshot will be removed at the next start", "limit", limit)
	return nil
}

func (n *Node) fatal(err error) {
	n.failed.Store(true)
	if n.config.Fatal != nil {
		n.config.Fatal(err)
	}
}
