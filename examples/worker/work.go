package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

// sendingTime is how long an email takes: longer than it takes to kill whoever
// sends it.
const sendingTime = 2 * time.Second

// sendAll is a worker, as a program of yours would have it: it sends the emails
// of a kind until it is told to end.
func sendAll(ctx context.Context, c *client.Client, name, kind string) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM, os.Interrupt)
	defer stop()
	w := work.NewWorker(c, work.WithWorkerID(name), work.WithConcurrency(2),
		// Short, so that the story is: the defaults are for hosts that may
		// pause for seconds.
		work.WithLeaseTTL(3*time.Second), work.WithSweepInterval(time.Second))
	work.Handle(w, kind, func(ctx context.Context, run *work.Run, in email) (string, error) {
		say(name, "sends %s, attempt %d, to %s", run.ID(), run.Attempt(), in.To)
		// Once the result is recorded, a later attempt does not send the email again.
		return work.Do(ctx, run, "send", func(ctx context.Context) (string, error) {
			select {
			case <-time.After(sendingTime): // stands for the work
				return name, nil
			case <-ctx.Done(): // before anybody else can have it
				return "", context.Cause(ctx)
			}
		})
	})
	return w.Run(ctx)
}
