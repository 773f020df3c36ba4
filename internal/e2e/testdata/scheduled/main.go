// This worker has a schedule with a run each second, and one with a run each year. It prints the ID of
// each job that it runs. Arguments: its name, and an address.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	c, err := client.Dial(os.Args[2:])
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	w := work.NewWorker(c, work.WithWorkerID(os.Args[1]), work.WithSweepInterval(500*time.Millisecond), work.WithLeaseTTL(3*time.Second))
	work.Handle(w, "report", func(_ context.Context, run *work.Run, _ string) (int, error) { return fmt.Println(run.ID()) })
	work.Schedule(w, "tick", "@every 1s", "report", os.Args[1])
	work.Schedule(w, "yearly", "0 0 1 7 *", "report", os.Args[1])
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
