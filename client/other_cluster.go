package client

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// otherClusterPause is how long a node of another cluster is avoided.
const otherClusterPause = time.Minute

// otherCluster temporarily avoids a node that belongs to another cluster, and reports whether
// another address is available.
func (c *Client) otherCluster(ctx context.Context, other *target, refused *registry.Error) bool {
	c.options.logger.Warn("avoiding node that belongs to another cluster", "addr", other.addr, "error", refused)
	if c.targets.avoidOtherCluster(other) {
		return true
	}
	// The members may have been replaced, and their addresses reused.
	learned := slices.DeleteFunc(c.targets.known(), func(to *target) bool { return to.given })
	c.survey(ctx, learned)
	return c.targets.hasFallback()
}

// avoidOtherCluster temporarily avoids an address, and reports whether a given one is available.
func (t *targets) avoidOtherCluster(other *target) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	isNews := time.Now().After(other.otherClusterUntil)
	other.otherClusterUntil = time.Now().Add(otherClusterPause)
	if other == t.leader {
		t.leader = nil
	}
	if other == t.fallback {
		t.fallback = nil
	}
	wasCurrent := other == t.given[t.current]
	if isNews {
		t.redial(other) // its name may resolve to the right node by now
	}
	if wasCurrent && t.nextGiven() || time.Now().After(t.given[t.current].otherClusterUntil) {
		return true
	}
	t.failures = len(t.given)
	return false
}

func (t *targets) hasFallback() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.fallback.isConnected()
}

// survey probes endpoints, and reports whether one reaches another cluster and none the client's own.
func (c *Client) survey(ctx context.Context, endpoints []*target) (onlyOther bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct{ mayBeOwn, other bool }
	results := make(chan result, len(endpoints))
	for _, to := range endpoints {
		go func() {
			answer, err := c.probe(ctx, to, c.options.attemptTimeout/2)
			failed, _ := wire.ErrorFromStatus(err)
			other := failed != nil && failed.Code == registry.CodeOtherCluster
			// A node that belongs to no cluster yet accepts the probe, and one of ours may reject it.
			// A connection that was replaced meanwhile proves nothing.
			mayBeOwn := answer.ClusterID != "" || isRejection(err) && !other || to.gone.Err() != nil
			results <- result{mayBeOwn, other}
		}()
	}
	for range endpoints {
		reached := <-results
		if reached.mayBeOwn {
			return false
		}
		onlyOther = onlyOther || reached.other
	}
	return onlyOther && ctx.Err() == nil
}

type onReplacedKey struct{}

// onReplaced returns a context whose calls report that another cluster has taken the place of the
// client's own, as after a restore. Such a call then fails without further retries.
func onReplaced(ctx context.Context, report func()) context.Context {
	return context.WithValue(ctx, onReplacedKey{}, report)
}

// reportReplaced does that after a failed attempt, and returns true if it has.
func (c *Client) reportReplaced(ctx context.Context, failed *registry.Error) bool {
	report, wanted := ctx.Value(onReplacedKey{}).(func())
	// A cluster that has come back empty does not know the client's token.
	if !wanted || failed.Code != registry.CodeUnauthenticated && !c.targets.hasSeenOtherCluster() {
		return false
	}
	replaced := c.survey(ctx, c.targets.known())
	if replaced {
		report()
	}
	return replaced
}

// hasSeenOtherCluster reports whether any address is being avoided for that reason.
func (t *targets) hasSeenOtherCluster() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.all(), func(to *target) bool { return time.Now().Before(to.otherClusterUntil) })
}
