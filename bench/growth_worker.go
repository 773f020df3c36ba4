package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

// growthWorkerCommand is the Go worker of a [growthSystem]. The others are in the directory sdks.
func growthWorkerCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "worker ADDRESS KEEP", Hidden: true, Args: cobra.ExactArgs(2)}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, err := client.Dial(args[:1])
		if err != nil {
			return err
		}
		defer c.Close()
		var options []work.HandlerOption
		if args[1] == "true" {
			options = append(options, work.KeepInMemory())
		}
		observe := func(s work.Settled) { fmt.Printf("%q\n", s.Outcome) }
		// With a free slot, the worker would await each batch of children for 200 ms before the suspension.
		w := work.NewWorker(c, work.WithConcurrency(1), work.WithObserver(observe), work.WithLogger(errorsOnly))
		work.HandleWorkflow(w, jobKind, growthWorkflow, options...)
		fmt.Println(`"ready"`)
		return w.Run(cmd.Context())
	}
	return cmd
}

func growthWorkflow(ctx context.Context, run *work.Run, in growthInput) (sum int, err error) {
	fmt.Println(`"started"`)
	if in.Calls == "loop of signals" || in.Calls == "loop of steps" {
		for item := range in.Items {
			result, err := in.call(work.Scope(ctx, strconv.Itoa(item)), run, item)
			if err != nil {
				return 0, err
			}
			sum += result
		}
		return sum, nil
	}
	items := make([]int, in.Items)
	for i := range items {
		items[i] = i
	}
	results, err := work.Map(ctx, run, "items", items, in.Limit, func(ctx context.Context, item int) (int, error) {
		return in.call(ctx, run, item)
	})
	for _, result := range results {
		sum += result
	}
	return sum, err
}

func (in growthInput) call(ctx context.Context, run *work.Run, item int) (int, error) {
	switch in.Calls {
	case "map of children":
		return work.Spawn[int](ctx, run, "child", "child", item).Await(ctx)
	case "map of signals":
		return work.OnSignal[int](ctx, run, fmt.Sprint("item ", item)).Await(ctx)
	case "map of timers":
		hours := 1 + item%in.Limit/in.Batch // one batch is due in each hour
		_, err := work.Timer(ctx, run, "sleep", time.Duration(hours)*time.Hour).Await(ctx)
		return item, err
	case "loop of signals":
		return work.OnSignal[int](ctx, run, "next").Await(ctx)
	}
	if in.Calls == "loop of steps" && item%in.Batch == 0 {
		if _, err := work.OnSignal[int](ctx, run, "next").Await(ctx); err != nil {
			return 0, err
		}
	}
	return work.Do(ctx, run, "step", func(context.Context) (int, error) { return item, nil })
}
