package embeddedtest_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-registry/holdfast/embedded/embeddedtest"
	"github.com/holdfast-registry/holdfast/work"
)

func TestAJobSurvivesTheLossOfEachLeader(t *testing.T) {
	cluster := embeddedtest.Start(t)
	ctx, c := t.Context(), cluster.Client()
	var charges atomic.Int32
	charged, w := make(chan struct{}), work.NewWorker(c)
	work.Handle(w, "order", func(ctx context.Context, run *work.Run, document string) (int, error) {
		if _, err := work.Do(ctx, run, "charge", func(context.Context) (int32, error) {
			defer close(charged)
			return charges.Add(1), nil
		}); err != nil {
			return 0, err
		}
		_, err := work.OnSignal[bool](ctx, run, "shipped").Await(ctx)
		return len(document), err
	})
	// A large input needs both the newest format and a shared value store.
	job, err := work.Submit(ctx, c, "order", strings.Repeat("x", 2<<20))
	if err != nil {
		t.Fatal(err)
	}
	running, stop := context.WithCancel(ctx)
	stopped := make(chan error)
	go func() { stopped <- w.Run(running) }()
	defer func() { stop(); <-stopped }()
	<-charged

	before, err := c.ClusterStatus(ctx)
	if err != nil {
		t.Fatal(err)
	}
	restart := cluster.StopLeader()
	restart()
	restart()
	cluster.StopLeader()
	if err := work.Signal(ctx, c, job.ID, "shipped", true); err != nil {
		t.Fatal(err)
	}
	if size, err := work.Await[int](ctx, c, job.ID); err != nil || size != 2<<20 || charges.Load() != 1 {
		t.Errorf("the result is %d, %v, after %d charges", size, err, charges.Load())
	}
	if after, err := c.ClusterStatus(ctx); err != nil || after.Term < before.Term+2 {
		t.Errorf("the term went from %d to %d: %v", before.Term, after.Term, err)
	}
}
