package node_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// TestAPruneDoesNotHoldUpWrites: a prune of many rows is many entries, and
// other writes get in between them. Counted are the writes that were begun and
// acked while it ran: one entry for all rows would let one or two of each writer through.
func TestAPruneDoesNotHoldUpWrites(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	const rows, perEntry, atOnce = 20_000, 1_000, 50
	cluster := nodetest.StartWithFixedLeader(t, 3, nil)
	c := mustClient(t, cluster.Addrs())
	ctx := t.Context()

	var ending sync.WaitGroup
	for worker := range 8 {
		ending.Go(func() {
			for first := worker * atOnce; first < rows; first += 8 * atOnce {
				var batch []registry.Operation
				for i := first; i < first+atOnce; i++ {
					id := fmt.Sprintf("p%06d", i)
					batch = append(batch, operation.RegisterProcess{Registration: registry.ProcessRegistration{
						ID: id, Input: registry.ProcessInput{Kind: registry.InputExternal}, Disposition: registry.Rerunnable,
						Identity: registry.ProcessIdentity{Kind: "email"},
					}}, operation.CompleteProcess{ProcessID: id, Output: registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`1`)}})
				}
				if _, err := c.Batch(ctx, batch); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	if err := registerWork(ctx, c, "busy", "report"); err != nil {
		t.Fatal(err)
	}
	ending.Wait()

	pruned := make(chan struct{})
	go func() {
		defer close(pruned)
		report, err := c.PruneTerminalProcesses(ctx, 1<<63)
		if err != nil || report.PrunedProcesses != rows || report.PrunedEvents != rows {
			t.Errorf("%+v (%v)", report, err)
		}
	}()
	var writing sync.WaitGroup
	var total atomic.Int64
	for range 2 {
		writing.Go(func() {
			for {
				if err := c.AckWake(ctx, "busy", uint64(total.Load())+1); err != nil {
					t.Error(err)
					return
				}
				select {
				case <-pruned:
					return
				default:
					total.Add(1)
				}
			}
		})
	}
	writing.Wait()
	acked := int(total.Load())
	if least := rows / perEntry / 2; acked < least {
		t.Errorf("%d writes were acked during a prune of %d rows, want %d at least", acked, rows, least)
	}
}
