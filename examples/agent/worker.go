package main

import (
	"context"
	"os"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// toolLimit is the limit key of all tool calls.
const toolLimit = "agent-tools"

// checking is true under `holdfast job check`, which rejects calls to the cluster.
var checking = os.Getenv("HOLDFAST_CHECK") != ""

// runWorker runs agents and their tools until ctx is canceled.
func runWorker(ctx context.Context, c *client.Client, m model) error {
	if !checking {
		// The same as `holdfast limit set agent-tools --concurrency 2`. It holds across all workers.
		if err := c.SetLimit(ctx, registry.LimitTarget{Key: toolLimit}, registry.Limit{Running: new(uint64(2))}); err != nil {
			return err
		}
	}
	// A person is watching, so a lost worker's jobs should move sooner than by default.
	w := work.NewWorker(c, work.WithLeaseTTL(10*time.Second))
	work.HandleWorkflow(w, "research", agent{m}.research)
	work.HandleWith(w, "research-tool", callTool, work.HandlerVersion(1), work.Checkable())
	return w.Run(ctx)
}
