// This worker is built with each release and with today's source. Its jobs have two steps, and it
// prints the job and the step each time that it runs one. Arguments: its name, and an address.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"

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
	w := work.NewWorker(c, work.WithWorkerID(os.Args[1]), work.WithConcurrency(4))
	work.Handle(w, "report", func(ctx context.Context, run *work.Run, _ string) (string, error) {
		for _, name := range []string{"fetch", "send"} {
			if _, err := work.Step(ctx, run, name, func(context.Context) (string, error) {
				fmt.Println(run.ID() + "/" + name)
				return strings.Repeat("x", 100_000), nil
			}); err != nil {
				return "", err
			}
		}
		return "sent", nil
	})
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
