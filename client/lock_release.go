package client

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// maxPendingReleases bounds the queue of a client. Further leases are left to expire.
	maxPendingReleases = 1024
	// releasePause spaces the calls of a client whose retries are disabled.
	releasePause = 100 * time.Millisecond
)

// pendingReleases has the failed releases of locks. No lease expires during an outage, so a dropped
// release would keep its lock from everyone for up to a TTL afterwards. A late release cannot free
// the lease of a later holder, because each Lock has its own incarnation.
var pendingReleases = releaseQueues{byClient: make(map[*Client]chan pendingRelease)}

type pendingRelease func(context.Context) error

// releaseQueues has a queue and a goroutine for each client with pending releases. The goroutine
// sends one release at a time, so that many locks cost an unavailable cluster no more than one.
type releaseQueues struct {
	mu       sync.Mutex
	byClient map[*Client]chan pendingRelease
}

// releaseOwnLock is [Lease.Release] for a handle that Lock has acquired through c.
func (l *Lease) releaseOwnLock(ctx context.Context, c *Client) error {
	completion := registry.ProcessLeaseCompletion{ProcessID: l.key.processID, LeaseToken: l.Lease().LeaseToken}
	complete := func(ctx context.Context) error { return c.CompleteProcessLease(ctx, completion) }
	err := l.release(ctx, func(ctx context.Context, r registry.Registry, completion registry.ProcessLeaseCompletion) error {
		return retry.Promptly(ctx, c.options.retryTimeout, func(ctx context.Context) error {
			return r.CompleteProcessLease(ctx, completion)
		})
	})
	if retry.Transient(err) {
		l.queueRelease.Do(func() { pendingReleases.add(c, complete) })
	}
	return err
}

func (q *releaseQueues) add(c *Client, release pendingRelease) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.byClient[c] == nil {
		q.byClient[c] = make(chan pendingRelease, maxPendingReleases)
		go q.send(c)
	}
	select {
	case q.byClient[c] <- release:
	default:
	}
}

// send repeats each release until the cluster responds or the client is closed.
func (q *releaseQueues) send(c *Client) {
	for release := q.next(c); release != nil; release = q.next(c) {
		for {
			err := retry.Promptly(c.ctx, DefaultRetryTimeout, release)
			if !retry.Transient(err) || !retry.Sleep(c.ctx, releasePause) {
				break
			}
		}
	}
}

// next removes the queue and returns nil if the queue is empty or the client is closed.
func (q *releaseQueues) next(c *Client) pendingRelease {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.byClient[c]) == 0 || c.ctx.Err() != nil {
		delete(q.byClient, c)
		return nil
	}
	return <-q.byClient[c]
}
