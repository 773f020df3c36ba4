package guides_test

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

type Query struct{ ID, Text string }

type Hits []string

func Example_fanOut() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	c := memory.New()
	w := work.NewWorker(c)
	work.Handle(w, "search", func(_ context.Context, _ *work.Run, q Query) (Hits, error) {
		return Hits{q.Text + ".html"}, nil
	})
	work.Handle(w, "research", func(ctx context.Context, run *work.Run, queries []Query) ([]Hits, error) {
		var searches []*work.Future[Hits]
		for _, q := range queries {
			searches = append(searches, work.Spawn[Hits](ctx, run, "search/"+q.ID, "search", q))
		}
		hits, err := work.All(ctx, searches...)
		return hits, err
	})
	go w.Run(ctx)

	fmt.Println(work.Await[[]Hits](ctx, c, submit(ctx, c, "research", []Query{{"1", "raft"}, {"2", "leases"}})))
	// Output: [[raft.html] [leases.html]] <nil>
}

func Example_select() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	c := memory.New()
	w := work.NewWorker(c)
	work.Handle(w, "expense", func(ctx context.Context, run *work.Run, _ any) (bool, error) {
		approval, deadline := work.OnSignal[bool](ctx, run, "approve"), work.Timer(ctx, run, "deadline", 72*time.Hour)
		first, err := work.Select(ctx, approval, deadline)
		if err != nil {
			return false, err
		}
		if first == deadline {
			return false, nil
		}
		return approval.Await(ctx)
	})
	go w.Run(ctx)

	id := submit(ctx, c, "expense", nil)
	fmt.Println(work.Signal(ctx, c, id, "approve", true))
	fmt.Println(work.Await[bool](ctx, c, id))
	// Output:
	// <nil>
	// true <nil>
}

func Example_cleanup() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	c := memory.New()
	w := work.NewWorker(c)
	work.Handle(w, "release-room", func(_ context.Context, _ *work.Run, room string) (bool, error) {
		fmt.Println("released room", room)
		return true, nil
	})
	work.Handle(w, "trip", func(ctx context.Context, run *work.Run, room string) (bool, error) {
		paid, err := work.OnSignal[bool](ctx, run, "paid").Await(ctx)
		if _, canceled := run.CancelRequested(); canceled && err != nil {
			ctx := context.WithoutCancel(ctx)
			if _, err := work.Spawn[bool](ctx, run, "release", "release-room", room).Await(ctx); err != nil {
				return false, err
			}
		}
		return paid, err
	})
	go w.Run(ctx)

	id := submit(ctx, c, "trip", "12", work.CleanupTimeout(time.Minute))
	for job := range work.Watch(ctx, c, id) {
		if job.Runs.Parked != nil {
			break
		}
	}
	if err := work.Cancel(ctx, c, id, "plans changed"); err != nil {
		fmt.Println(err)
	}
	job, err := work.AwaitTree(ctx, c, id)
	fmt.Println(job.State, job.Descendants.Completed, err)
	// Output:
	// released room 12
	// cancelled 1 <nil>
}
