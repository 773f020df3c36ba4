package client

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// releasePause spaces the calls of a client whose retries are disabled.
const releasePause = 100 * time.Millisecond

// releaseLocked is [Lease.Release] for a handle that Lock has acquired through c.
func (l *Lease) releaseLocked(ctx context.Context, c *Client) error {
	err := l.release(retry.Promptly(ctx), completeLease)
	if retry.Transient(err) {
		completion := registry.ProcessLeaseCompletion{ProcessID: l.key.processID, LeaseToken: l.Lease().LeaseToken}
		l.queueRelease.Do(func() {
			c.releaseLater(func(ctx context.Context) error { return c.CompleteProcessLease(ctx, completion) })
		})
	}
	return err
}

// releaseLater queues the failed release of a lock. No lease expires during an outage, so a dropped
// release would keep its lock from everyone for up to a TTL afterwards. A late release cannot free
// the lease of a later holder, because each Lock has its own incarnation.
//
// It repeats the release until the cluster responds or the client is closed. The client sends one
// at a time, so that many locks cost an unavailable cluster no more than one.
func (c *Client) releaseLater(release func(context.Context) error) {
	go func() {
		c.releaseTurn <- struct{}{}
		defer func() { <-c.releaseTurn }()
		ctx := retry.Promptly(c.ctx)
		for pause := time.Duration(0); retry.Sleep(ctx, pause); pause = releasePause {
			if err := release(ctx); !retry.Transient(err) {
				return
			}
		}
	}()
}
