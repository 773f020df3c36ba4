//go:build slow

package remote

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// leaderlessNode responds after a delay.
type leaderlessNode struct {
	Server
	delay time.Duration
}

func (n leaderlessNode) ClusterStatus(ctx context.Context) (registry.ClusterStatus, error) {
	if !retry.Sleep(ctx, n.delay) {
		return registry.ClusterStatus{}, ctx.Err()
	}
	return registry.ClusterStatus{Waiting: "no quorum"}, nil
}

func (leaderlessNode) Close() error { return nil }

func TestCountAnswers_NodeWaitsForFrozenPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		delays := map[string]time.Duration{"n1": time.Hour, "n2": time.Hour, "n3": 2100 * time.Millisecond}
		dial := func(addrs []string, _ time.Duration, _ ...client.Option) (Server, error) {
			return leaderlessNode{delay: delays[addrs[0]]}, nil
		}
		c := NewConnector(nil, &cmdline.Environment{Lookup: func(string) (string, bool) { return "", false }}, dial)
		c.Addrs = []string{"n1", "n2", "n3"}
		err := c.countAnswers(t.Context(), registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "no leader"))
		if !strings.Contains(err.Error(), "1 of 3 nodes are reachable") {
			t.Errorf("got %v", err)
		}
	})
}
