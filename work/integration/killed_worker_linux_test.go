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

// TestFailover_KilledWorker: a neighbour sees that it died, long before
// its leases end. What may be run again is run again, and what only the dead one
// could go on with is abandoned in its name.
// Covers G10.
func TestFailover_KilledWorker(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	nodes := nodetest.Start(t, 3, nil)
	c := dial(t, nodes)
	registerWork(t, c, "free", registry.Rerunnable)
	registerWork(t, c, "bound", registry.OwnerBound)
	helper, _ := startHelper(t, nodes, time.Hour, 2)
	pid := helper.Process.Pid
	check(t, helper.Process.Signal(syscall.SIGKILL))
	_ = helper.Wait() // a zombie is not dead yet

	attempts := make(chan uint64, 2)
	startWorker(t, dial(t, nodes), func(_ context.Context, run *work.Run, _ any) (any, error) {
		attempts <- run.Attempt()
		return "by the neighbour", nil
	}, work.WithSweepInterval(50*time.Millisecond))
	if output := awaitState(t, c, "free", registry.StateCompleted).Status.AwaitOutput; string(output.Value) != `"by the neighbour"` {
		t.Errorf("it ended with %s", output.Value)
	}
	if attempt := next(t, attempts, "the attempt"); attempt != 2 || len(attempts) != 0 {
		t.Errorf("it was the attempt %d, and %d came after it", attempt, len(attempts))
	}
	record := awaitState(t, c, "bound", registry.StateAbandoned)
	evidence := record.Status.AwaitOutput.Evidence
	if evidence.Writer != registry.WriterSweep || *evidence.Owner != record.FirstStarted.Owner || evidence.Owner.OwnerID != "helper" || evidence.Owner.Liveness.PID != uint32(pid) {
		t.Errorf("it ended with %+v, the dead one was %d", evidence, pid)
	}
}
