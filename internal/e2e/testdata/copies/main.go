// This application embeds its node, and is built against the previous release and today's code.
//
// Arguments: a name for its build, the node's ID, the peers and the data directory. The result of each
// step is the name of the build that ran it.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"

	"github.com/holdfast-registry/holdfast/embedded"
	"github.com/holdfast-registry/holdfast/work"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	n, err := embedded.Start(ctx, embedded.Config{ID: os.Args[2], Peers: os.Args[3], DataDir: os.Args[4]})
	if err != nil {
		log.Fatal(err)
	}
	w := work.NewWorker(n.Client())
	work.Handle(w, "mail", func(ctx context.Context, run *work.Run, _ any) (string, error) { return step(ctx, run, "send") })
	work.Handle(w, "order", order)
	if err := errors.Join(w.Run(ctx), n.Close()); err != nil {
		log.Fatal(err)
	}
}

func step(ctx context.Context, run *work.Run, name string) (string, error) {
	return work.Do(ctx, run, name, func(context.Context) (string, error) { return os.Args[1], nil })
}

// order runs a step before and after the signal "go". Only the previous release allows the input "nested".
func order(ctx context.Context, run *work.Run, shape string) (string, error) {
	before, err := work.Do(ctx, run, "reserve", func(ctx context.Context) (string, error) {
		if shape == "nested" {
			return step(ctx, run, "inner")
		}
		return os.Args[1], nil
	})
	if err != nil {
		return "", err
	}
	if _, err := work.OnSignal[bool](ctx, run, "go").Await(ctx); err != nil {
		return "", err
	}
	after, err := step(ctx, run, "charge")
	return before + ", " + after, err
}
