// main.go

package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	c, err := client.Dial(nil)
	if err != nil {
		log.Fatal(err)
	}
	w := work.NewWorker(c, work.WithLeaseTTL(5*time.Second))
	register(w)
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
