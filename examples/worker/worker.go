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

// sendingTime is how long an email takes: long enough to kill its worker meanwhile.
const sendingTime = 2 * time.Second

// sendAll is a typical worker. It handles jobs of one kind until it receives SIGTERM or SIGINT.
func sendAll(ctx context.Context, c *client.Client, name, kind string) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM, os.Interrupt)
	defer stop()
	w := work.NewWorker(c, work.WithWorkerID(name), work.WithConcurrency(2),
		// Short intervals keep the example quick. The defaults tolerate hosts that pause for
		// seconds.
		work.WithLeaseTTL(3*time.Second), work.WithSweepInterval(time.Second))
	work.HandleWith(w, kind, func(ctx context.Context, run *work.Run, in email) (string, error) {
		say(name, "sends %s, attempt %d, to %s", run.ID(), run.Attempt(), in.To)
		// Once the result is recorded, a later attempt does not send the email again.
		return work.Do(ctx, run, "send", func(ctx context.Context) (string, error) {
			select {
			case <-time.After(sendingTime): // simulates the work
				return name, nil
			case <-ctx.Done(): // canceled before another worker can claim the job
				return "", context.Cause(ctx)
			}
		})
	}, work.HandlerVersion(1), work.Checkable())
	return w.Run(ctx)
}
