// Package worktest tests job handlers without a cluster, on an in-memory registry and a fake clock.
//   - [Run] runs a test against a worker, and skips over backoffs, timers and sleeps.
//   - [RunWithKills] crashes the worker before and after each of its writes, to check that handlers
//     are idempotent.
//   - [Replay] checks changed code against the journal of a real job before it is deployed.
package worktest

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// Run calls test with an in-memory registry and a running worker, whose handlers setup registers.
// Both run in a [testing/synctest] bubble, where the clock advances only when every goroutine is
// blocked, and then jumps. A [work.Timer] of a month thus passes almost instantly. While a job runs,
// is delayed, backs off or has a timeout, or a schedule exists, the clock stops at every second, and
// a day takes a few seconds. Handlers must not block on the network.
//
// The registry has the queues of [github.com/holdfast-registry/holdfast/client.Lock], with temporary locks and slots.
// Release every lock before the test returns.
//
// A workflow is replayed once more before it completes, and fails with [work.FailureInvalidStep] if its
// calls or its result differ.
//
// The worker is stopped when test returns. A test that awaits a job which never finishes runs until
// `go test -timeout` stops it.
func Run(t *testing.T, setup func(w *work.Worker), test func(t *testing.T, r work.Registry), opts ...work.WorkerOption) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r, skipping := newRegistry()
		var handlers sync.WaitGroup
		w := work.NewWorker(r, append(options(t.Output(), &handlers), opts...)...)
		setup(w)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- w.Run(skipping.workerContext(ctx)) }()
		defer func() {
			stop()
			if err := <-ended; err != nil {
				t.Error(err)
			}
			handlers.Wait()
			synctest.Wait() // until their attempts have ended, too
		}()
		test(t, r)
	})
}

// options returns the options of every test worker. handlers counts the running handlers, so that
// the test can wait for them: the fake clock stops after the test, and a sleeping handler would
// never return.
func options(log io.Writer, handlers *sync.WaitGroup) []work.WorkerOption {
	return []work.WorkerOption{
		work.WithLogger(slog.New(slog.NewTextHandler(log, nil))), work.WithSweepInterval(time.Minute),
		work.WithMiddleware(func(ctx context.Context, _ *work.Run, next func(context.Context) error) error {
			handlers.Add(1)
			defer handlers.Done()
			return next(ctx)
		}),
	}
}
