//go:build unix

package demo

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// jobKind is the kind of the demo's jobs.
	jobKind = "email"
	// sendDuration is how long it takes to send an email.
	sendDuration = time.Second
	// leaseTTL is long enough for a lease to outlast an election.
	leaseTTL = 8 * time.Second
)

// RunWorker runs one worker of the demo until ctx is done. It writes its progress to out, which
// [Run] reads through a pipe.
func RunWorker(ctx context.Context, addrs []string, name string, out io.Writer) error {
	c, err := client.Dial(addrs, client.WithAttemptTimeout(2*time.Second))
	if err != nil {
		return err
	}
	defer c.Close()
	w := work.NewWorker(c, work.WithWorkerID(name), work.WithConcurrency(1),
		work.WithLeaseTTL(leaseTTL), work.WithSweepInterval(time.Second), work.WithLogger(slog.New(slog.DiscardHandler)),
		work.WithObserver(func(s work.Settled) {
			if s.Outcome == work.OutcomeCompleted {
				writeEvent(out, workerEvent{Worker: name, Action: actionCompleted, ID: s.JobID})
			}
		}))
	work.Handle(w, jobKind, func(ctx context.Context, run *work.Run, _ any) (string, error) {
		writeEvent(out, workerEvent{Worker: name, Action: actionStarted, ID: run.ID(), Token: run.Lease().Fence().FencingToken})
		// Once the result is recorded, a later attempt does not send the email again.
		return work.Do(ctx, run, "send", func(ctx context.Context) (string, error) {
			if !retry.Sleep(ctx, sendDuration) {
				return "", context.Cause(ctx)
			}
			return name, nil
		})
	})
	return w.Run(ctx)
}

func writeEvent(out io.Writer, event workerEvent) {
	fmt.Fprintln(out, event.Worker, event.Action, event.ID, event.Token, time.Now().UnixMilli())
}
