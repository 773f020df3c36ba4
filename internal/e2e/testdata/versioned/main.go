// This worker has a plain handler of the highest version, with only the API of 0.4.0.
//
// Arguments: the worker's name and an address.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	c, err := client.Dial(os.Args[2:3])
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	w := work.NewWorker(c, work.WithWorkerID(os.Args[1]))
	work.HandleWith(w, "report", func(context.Context, *work.Run, any) (string, error) { return "done", nil }, work.HandlerVersion(1000))
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
