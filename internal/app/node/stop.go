package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// The time limits of the steps of Close. A node that cannot go on stops faster,
// because its heartbeats keep others from taking over.
const (
	handoverLimit = 3 * time.Second
	// stopGrace is for calls under way.
	stopGrace = 5 * time.Second
	// raftStopLimit matters if the log store hangs or a snapshot is being synced:
	// then raft does not stop soon.
	raftStopLimit   = 3 * time.Second
	failedStopLimit = time.Second
)

// Close stops the node in this order, so that callers learn the outcome of
// their writes:
//
//  1. Health and /readyz report that the node is stopping.
//  2. If the node leads and another voter can be reached, it hands over its
//     leadership. Writes under way are answered before. New calls are refused
//     as NotLeader, and forwarded as soon as there is another leader.
//  3. The gRPC servers stop. Calls that wait for work and streams end at once.
//     Each connection closes when its last call is answered. New connections are closed before they carry a call, so their
//     callers know that nothing happened.
//  4. Raft stops.
//  5. HTTP, the connections to other nodes, the listener and the files are
//     closed.
//
// The leadership is handed over first, because followers forward their writes
// to this node until then. Calls that take longer than the limits are cut off.
func (n *Node) Close(ctx context.Context) error {
	n.closeOnce.Do(func() { n.closeErr = n.close(ctx) })
	return n.closeErr
}

func (n *Node) close(ctx context.Context) error {
	grace, raftLimit := stopGrace, raftStopLimit
	if n.failed.Load() {
		grace, raftLimit = failedStopLimit, failedStopLimit
	}
	close(n.stopping)
	n.public.Health.Shutdown()
	n.handOver(ctx)
	n.drain(ctx, grace)
	stopped := n.stopRaft(raftLimit)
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
		// The append that hangs would also hold up the closing of the files.
		return err
	}
	return errors.Join(err, n.storage.Close())
}

// handOver does not stop Close if it fails: the others then elect a leader.
func (n *Node) handOver(ctx context.Context) {
	if n.config.NoHandover || n.failed.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, handoverLimit)
	defer cancel()
	began := time.Now()
	to, err := n.HandOver(ctx)
	switch {
	case err != nil:
		n.logger.Warn("the leadership was not handed over", "error", err)
	case to != "":
		n.logger.Info("handed the leadership over", "to", to, "took", time.Since(began).Round(time.Millisecond))
	}
}

// drain stops both gRPC servers at the same time, because a call of one may
// wait for the other server of another node.
func (n *Node) drain(ctx context.Context, grace time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	var drained sync.WaitGroup
	drained.Go(func() { n.internal.Drain(ctx) })
	n.public.Drain(ctx)
	drained.Wait()
}

// stopRaft returns an error if raft does not stop in time.
func (n *Node) stopRaft(limit time.Duration) error {
	stopped := make(chan error, 1)
	go func() { stopped <- n.Node.Close() }()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case err := <-stopped:
		return err
	case <-timer.C:
	}
	if n.Writes() {
		return fmt.Errorf("node %s: raft did not stop within %v; its log store hangs", n.config.ID, limit)
	}
	// It syncs a large snapshot, or reads one through.
	n.logger.Warn("raft did not stop in time: what is unfinished of a snapshot is removed at the next start", "limit", limit)
	return nil
}

func (n *Node) fatal(err error) {
	n.failed.Store(true)
	if n.config.Fatal != nil {
		n.config.Fatal(err)
	}
}
