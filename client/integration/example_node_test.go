package integration_test

import (
	"context"
	"log"
	"log/slog"
	"os"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// dialExampleNode starts a single-node cluster and returns a client for it. Examples cannot use
// nodetest.Start, because they have no testing.TB.
func dialExampleNode() (c *client.Client, stop func()) {
	must := func(err error) {
		if err != nil {
			log.Panic(err)
		}
	}
	dir, err := os.MkdirTemp("", "holdfast-example")
	must(err)
	addrs, err := localcluster.FreeAddrs(1)
	must(err)
	n, err := node.Start(context.Background(), node.Config{
		ID: "n1", DataDir: dir, Addr: addrs[0], Peers: []node.Peer{{ID: "n1", Addr: addrs[0]}},
		CountFromOne: true, Timing: nodetest.FastTiming, Version: "test",
		Logger: slog.New(slog.DiscardHandler), Fatal: must,
	})
	must(err)
	c, err = client.Dial(addrs, client.WithRetryTimeout(nodetest.Patience))
	must(err)
	return c, func() {
		c.Close()
		must(n.Close(context.Background()))
		must(os.RemoveAll(dir))
	}
}
