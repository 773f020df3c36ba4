//go:build unix

package node_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// TestANodeWhoseDiskHangsCanBeStopped has raft wait for an append that never
// returns, as it does for a disk that is gone.
func TestANodeWhoseDiskHangsCanBeStopped(t *testing.T) {
	t.Parallel()
	c, gates := gatedCluster(t, 1, func(config *node.Config) { config.Limits = cluster.Limits{Append: 200 * time.Millisecond} })
	g := gates["n1"]
	g.hold()
	defer c.Nodes[0].Node.Close() // or the stuck append could write while its directory is removed
	defer g.release()
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	go func() { _, _ = c.Nodes[0].RegisterProcess(ctx, registration("p")) }()
	select {
	case err := <-c.Fatals:
		if !strings.Contains(err.Error(), "check this node's disk") {
			t.Errorf("the node reported %v", err)
		}
	case <-ctx.Done():
		t.Fatal("the node did not report that its disk hangs")
	}
	began := time.Now()
	err := c.Nodes[0].Close(ctx)
	if err == nil || !strings.Contains(err.Error(), "its log store is hung") {
		t.Errorf("it stopped with %v", err)
	}
	if took := time.Since(began); took > 8*time.Second {
		t.Errorf("it took %v", took)
	}
	c.Nodes[0] = nil
}
