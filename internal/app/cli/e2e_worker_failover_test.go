//go:build slow

package cli

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// TestFailover_WorkersFinishEveryJob kills the leader's OS process while three workers are busy. Every
// process must finish, and none may run twice.
func TestFailover_WorkersFinishEveryJob(t *testing.T) {
	t.Parallel()
	const workers, processes, killAt = 3, 150, 50
	paralleltest.Await(t)
	s := newSite(t, 3)
	dial := func() *client.Client {
		c, err := client.Dial(s.cluster.Addrs(), client.WithRetryTimeout(nodetest.Patience))
		s.check(err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	c := dial()
	for i := range processes {
		opts := []work.Option{work.ID(fmt.Sprintf("p%03d", i))}
		if i%2 == 1 {
			opts = append(opts, work.Once())
		}
		_, err := work.Submit(t.Context(), c, "email", nil, opts...)
		s.check(err)
	}

	var mu sync.Mutex
	runs, total := map[string]int{}, 0
	kill, killed := make(chan struct{}), make(chan struct{})
	handler := func(ctx context.Context, run *work.Run, _ any) (uint64, error) {
		mu.Lock()
		runs[run.Process().ID]++
		total++
		if total == killAt {
			close(kill)
		}
		last := total > 2*killAt
		mu.Unlock()
		if last {
			select {
			case <-killed:
			case <-ctx.Done():
				return 0, ctx.Err()
			}
		}
		return run.Attempt(), nil
	}
	ctx, stop := context.WithCancel(t.Context())
	var working sync.WaitGroup
	for range workers {
		w := work.NewWorker(dial(), work.WithConcurrency(5))
		work.Handle(w, "email", handler)
		working.Go(func() {
			if err := w.Run(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	defer working.Wait()
	defer stop()
	<-kill
	leader, err := s.cluster.Leader(t.Context())
	s.check(err)
	s.check(s.cluster.Node(leader).Kill())
	close(killed)
	nodetest.Eventually(t, "every process ends", func() error {
		for record, err := range c.AllNonTerminal(t.Context()) {
			if err != nil {
				return err
			}
			return fmt.Errorf("%s is %s", record.ID, record.Status.State)
		}
		return nil
	})
	for i := range processes {
		id := fmt.Sprintf("p%03d", i)
		record, err := c.GetProcess(t.Context(), id)
		s.check(err)
		if record.Status.State != registry.StateCompleted || string(record.Status.AwaitOutput.Value) != "1" {
			t.Errorf("%s is %s: %+v", id, record.Status.State, record.Status.AwaitOutput)
		}
		mu.Lock()
		if runs[id] != 1 {
			t.Errorf("%s ran %d times", id, runs[id])
		}
		mu.Unlock()
	}
}
