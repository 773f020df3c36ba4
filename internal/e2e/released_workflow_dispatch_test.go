//go:build unix && slow

package e2e_test

import (
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestReleasedProgram_WorkerGetsNoWorkflows(t *testing.T) {
	source, _ := buildRelease(t, release.V0_4)
	released := buildWorker(t, source, "versioned/main.go")
	paralleltest.Await(t)
	c, addr := startSingleNode(t, binary)
	runAsWorkflow := func(attempt uint64) {
		t.Helper()
		claims, err := c.ClaimNext(t.Context(), registry.ClaimNextRequest{
			Owner: client.LocalOwner("new"), TTLMs: 60_000, Limit: 1, Kinds: []string{"report"}, Start: true,
			Workflows: []registry.WorkflowHandler{{Kind: "report", Language: "python", Version: 1}},
		})
		if err != nil || len(claims) != 1 || claims[0].Attempt != attempt {
			t.Fatalf("claimed %+v, want attempt %d: %v", claims, attempt, err)
		}
		noError(t, c.CompleteProcessLease(t.Context(), registry.ProcessLeaseCompletion{ProcessID: "workflow", LeaseToken: claims[0].Lease.LeaseToken}))
	}
	submitJob(t, c, "report", "workflow")
	runAsWorkflow(1)

	// The plain job is behind the workflow.
	submitJob(t, c, "report", "plain")
	stop := startWorker(t, released, "released", addr)
	awaitJob(t, c, "plain")
	stop()
	runAsWorkflow(2)
}
