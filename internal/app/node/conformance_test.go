package node_test

import (
	"context"
	"errors"
	"net"
	"testing"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/registrytest"
)

// TestConformance holds clusters of three real nodes to the whole contract,
// through a client that goes to the leader, and through one that only ever
// reaches a follower, which hands every call on, and over HTTP.
// Covers G4.
func TestConformance(t *testing.T) {
	t.Parallel()
	t.Run("through the leader", func(t *testing.T) {
		t.Parallel()
		c := nodetest.StartWithFixedLeader(t, 3, withHTTP)
		r := dial(t, c.Addrs(), patient)
		var others []registry.Registry
		for _, addr := range c.Addrs() {
			others = append(others, dialOnly(t, addr, patient))
		}
		reopen := func(registrytest.TB) registry.Registry {
			for i := range c.Nodes {
				c.Stop(i)
			}
			c.StartAll()
			return dial(t, c.Addrs(), patient)
		}
		registrytest.Run(t, func(*testing.T) registrytest.Harness {
			return registrytest.Harness{Registry: r, Tier: registry.TierDurable, Others: others, Reopen: reopen, Costly: true, Trees: true, Keys: true, Replay: true}
		})
	})
	t.Run("through a follower", func(t *testing.T) {
		slowtest.Mark(t)
		t.Parallel()
		c := nodetest.StartWithFixedLeader(t, 3, withHTTP)
		follower := c.Peers[(c.AwaitLeader()+1)%len(c.Peers)]
		r := dialOnly(t, follower.Addr, patient)
		registrytest.Run(t, func(*testing.T) registrytest.Harness {
			return registrytest.Harness{Registry: r, Tier: registry.TierDurable, Costly: true, Trees: true, Keys: true, Replay: true}
		})
		var info registry.AnswerInfo
		if _, err := r.ListNonTerminal(registry.WithAnswerInfo(t.Context(), &info), registry.PageRequest{}); err != nil {
			t.Fatal(err)
		}
		if info.LeaderID == follower.ID {
			t.Errorf("%s came to lead, so its calls were not handed on all the time", follower.ID)
		}
	})
	t.Run("over HTTP", func(t *testing.T) {
		slowtest.Mark(t)
		t.Parallel()
		c := nodetest.StartWithFixedLeader(t, 3, withHTTP)
		follower := c.Nodes[(c.AwaitLeader()+1)%len(c.Peers)]
		registrytest.Run(t, func(*testing.T) registrytest.Harness {
			return registrytest.Harness{Registry: httpRegistry{url: "http://" + follower.HTTPAddr()}, Tier: registry.TierDurable, Costly: true}
		})
	})
}

// patient is for clients of a fixed leader that send the largest requests. The attempt timeout exists
// to try another node. Here it would only abandon a request that is short of CPU.
var patient = client.WithAttemptTimeout(nodetest.Patience)

func dial(t *testing.T, addrs []string, options ...client.Option) *client.Client {
	t.Helper()
	c, err := client.Dial(addrs, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

var errOtherNode = errors.New("only one node can be reached")

// dialOnly makes a client that reaches one node and no other, whatever leader
// the answers name.
func dialOnly(t *testing.T, addr string, options ...client.Option) *client.Client {
	t.Helper()
	return dial(t, []string{addr}, append(options, client.WithDialOptions(grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
		if to != addr {
			return nil, errOtherNode
		}
		var dialer net.Dialer
		return dialer.DialContext(ctx, "tcp", to)
	})))...)
}
