//go:build unix

package cli

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// demoKind is the kind of the demo's work.
	demoKind = "email"
	// demoWork is how long it takes to send an email.
	demoWork = time.Second
	// demoTTL is longer than an election takes.
	demoTTL = 8 * time.Second
)

// demoWorker sends emails until it is stopped. It writes what it does to
// stdout, where demoTeam reads it.
func (a *app) demoWorker(ctx context.Context, name string) error {
	c, err := client.Dial(a.addrs, client.WithAttemptTimeout(2*time.Second))
	if err != nil {
		return err
	}
	defer c.Close()
	w := work.NewWorker(c, work.WithWorkerID(name), work.WithConcurrency(1),
		work.WithLeaseTTL(demoTTL), work.WithSweepInterval(time.Second), work.WithLogger(slog.New(slog.DiscardHandler)),
		work.WithObserver(func(s work.Settled) {
			if s.Outcome == work.OutcomeCompleted {
				a.writeDemoLine(demoLine{Worker: name, Did: demoEnded, ID: s.JobID})
			}
		}))
	work.Handle(w, demoKind, func(ctx context.Context, run *work.Run, _ any) (string, error) {
		a.writeDemoLine(demoLine{Worker: name, Did: demoBegan, ID: run.ID(), Token: run.Lease().Fence().FencingToken})
		// Once the result is recorded, a later attempt does not send the email again.
		return work.Do(ctx, run, "send", func(ctx context.Context) (string, error) {
			select {
			case <-time.After(demoWork):
				return name, nil
			case <-ctx.Done():
				return "", context.Cause(ctx)
			}
		})
	})
	return w.Run(ctx)
}

func (a *app) writeDemoLine(line demoLine) {
	fmt.Fprintln(a.stdout, line.Worker, line.Did, line.ID, line.Token, time.Now().UnixMilli())
}
