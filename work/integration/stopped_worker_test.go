//go:build unix

package integration_test

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// TestFailover_StoppedWorker: nobody can tell that it will not go on, so
// its work moves on when its leases end. Going on, it writes nothing; what only
// it could go on with it abandons itself.
// Covers G10.
func TestFailover_StoppedWorker(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	nodes := nodetest.Start(t, 3, nil)
	c := dial(t, nodes)
	registerWork(t, c, "free", registry.Rerunnable)
	registerWork(t, c, "bound", registry.OwnerBound)
	helper, reports := startHelper(t, nodes, time.Second, 2)
	check(t, helper.Process.Signal(syscall.SIGSTOP))

	startWorker(t, dial(t, nodes), func(context.Context, *work.Run, any) (any, error) { return "by the next", nil }, work.WithSweepInterval(50*time.Millisecond))
	awaitState(t, c, "free", registry.StateCompleted)
	awaitState(t, c, "bound", registry.StateRunning)

	check(t, helper.Process.Signal(syscall.SIGCONT))
	for range 2 {
		var report helperReport
		check(t, reports.Decode(&report))
		if !report.Lost || report.Stopped == "free" && report.Late != registry.CodeFenced {
			t.Errorf("the helper says %+v", report)
		}
	}
	record := awaitState(t, c, "bound", registry.StateAbandoned)
	if evidence := record.Status.AwaitOutput.Evidence; evidence.Writer != registry.WriterOwnerDrain || *evidence.Owner != record.FirstStarted.Owner {
		t.Errorf("it ended with %+v", evidence)
	}
	if output := awaitState(t, c, "free", registry.StateCompleted).Status.AwaitOutput; string(output.Value) != `"by the next"` {
		t.Errorf("it ended with %s", output.Value)
	}
}
