package cluster

import (
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/registrytest"
)

// TestConformance holds one node, with raft and files but without a network, to
// the whole contract. It runs in real time, because registrytest.Run has subtests. A stall cannot
// depose the only voter.
// Covers G3, G6, G8, G9.
func TestConformance(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, 1, nil)
	registrytest.Run(t, func(*testing.T) registrytest.Harness {
		return registrytest.Harness{
			Registry: c.leader(),
			Tier:     registry.TierDurable,
			Trees:    true,
			Keys:     true,
			Replay:   true,
			// The registry in memory makes the ten thousands of writes.
			Costly: true,
			Reopen: func(registrytest.TB) registry.Registry {
				c.stop("n1")
				c.start("n1", c.peers)
				return c.leader()
			},
		}
	})
}
