// Package guides_test holds the Go snippets of the manual as runnable examples. They use the
// in-memory registry, which takes the place of a client returned by client.Dial.
package guides_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

func Example_schedules() {
	w := work.NewWorker(memory.New())
	work.Handle(w, "report", func(_ context.Context, _ *work.Run, day string) (string, error) { return day, nil })

	work.Schedule(w, "nightly", "0 3 * * *", "report", "yesterday") // daily at 03:00 UTC

	work.AddSchedule(w, work.ScheduleSpec{
		Name: "hourly", Times: "@hourly", Kind: "report", Input: "today",
		Options: []work.Option{work.Timeout(time.Hour)},
		Missed:  1,
		Overlap: registry.OverlapSkip,
	})

	// Run reports an invalid schedule even if its context is already canceled.
	ctx, stop := context.WithCancel(context.Background())
	stop()
	fmt.Println(w.Run(ctx))
	// Output: <nil>
}

func Example_leaderElection() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	c, hostname := memory.New(), "host-a"
	lead := func(ctx context.Context) {
		fmt.Println(hostname, "is the leader")
		stop()
		<-ctx.Done()
	}

	_, err := c.RegisterProcess(ctx, registry.ProcessRegistration{
		ID:          "scheduler",
		Input:       registry.ProcessInput{Kind: registry.InputExternal},
		Disposition: registry.ExternallyOwned,
	})
	if err != nil {
		log.Fatal(err)
	}
	owner := client.LocalOwner(hostname)
	for ctx.Err() == nil {
		lease, err := client.Claim(ctx, c, "scheduler", owner, 15*time.Second)
		if err != nil {
			log.Print(err) // a *client.BusyError names the current leader
			time.Sleep(time.Second)
			continue
		}
		lead(lease.Context()) // must return when the context is canceled
		lease.Release(ctx)
	}
	// Output: host-a is the leader
}

func Example_progress() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	c := memory.New()
	w := work.NewWorker(c)
	work.Handle(w, "import", func(ctx context.Context, run *work.Run, files []string) (int, error) {
		for i := range files {
			if err := run.Progress(map[string]int{"done": i + 1, "total": len(files)}); err != nil {
				return 0, err
			}
		}
		return len(files), nil
	})
	go w.Run(ctx)
	id := submit(ctx, c, "import", []string{"a.csv", "b.csv"})
	// Which intermediate states a watch sees depends on timing, so start it after the last one.
	if _, err := work.Await[int](ctx, c, id); err != nil {
		log.Fatal(err)
	}

	for job, err := range work.Watch(ctx, c, id) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s: %s\n", job.State, job.Progress)
	}
	// Output: completed: {"done":2,"total":2}
}

func Example_middleware() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	c := memory.New()

	timing := func(ctx context.Context, run *work.Run, next func(context.Context) error) error {
		start := time.Now()
		err := next(ctx)
		slog.Info("handler returned", "job", run.ID(), "took", time.Since(start),
			"suspended", errors.Is(err, work.ErrWaiting))
		return err
	}
	w := work.NewWorker(c, work.WithMiddleware(timing))
	work.Handle(w, "ping", func(context.Context, *work.Run, struct{}) (string, error) { return "pong", nil })
	go w.Run(ctx)

	fmt.Println(work.Await[string](ctx, c, submit(ctx, c, "ping", struct{}{})))
	// Output: pong <nil>
}

func Example_pagination() {
	ctx, c := context.Background(), memory.New()
	submit(ctx, c, "email", "ann", work.ID("email-1"))
	submit(ctx, c, "email", "bob", work.ID("email-2"))

	filter := registry.ProcessListFilter{Kind: "email", Status: registry.StatusAny}
	list := func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return c.ListProcesses(ctx, filter, page)
	}
	for record, err := range registry.Each(ctx, list) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(record.ID, record.Status.State)
	}
	// Output:
	// email-1 running
	// email-2 running
}

// Watches need a cluster, so this example is only compiled.
func Example_watches() {
	_ = func(ctx context.Context, c *client.Client) error {
		output, err := c.AwaitTerminal(ctx, "job-7")
		if err != nil {
			return err
		}
		fmt.Println(output.Kind)
		for event, err := range c.WatchEvents(registry.EventWatch{ProcessID: "job-8"}).All(ctx) {
			if err != nil {
				return err
			}
			fmt.Println(event.Sequence, event.EventType)
		}
		return nil
	}
}

// submit submits a job and returns its ID.
func submit(ctx context.Context, r registry.Registry, kind string, input any, opts ...work.Option) string {
	job, err := work.Submit(ctx, r, kind, input, opts...)
	if err != nil {
		log.Fatal(err)
	}
	return job.ID
}
