package work

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/transport/wire"
	"github.com/holdfast-registry/holdfast/work/internal/slots"
)

// leaderless fails reads of jobs and releases while down is set.
type leaderless struct {
	*memory.Registry
	down atomic.Bool
}

func (r *leaderless) failFor(outage time.Duration) {
	r.down.Store(true)
	time.AfterFunc(outage, func() { r.down.Store(false) })
}

func (r *leaderless) GetProcess(ctx context.Context, id string) (registry.ProcessRecord, error) {
	if r.down.Load() {
		return registry.ProcessRecord{}, failure(registry.CodeNoLeader)
	}
	return r.Registry.GetProcess(ctx, id)
}

func (r *leaderless) ReleaseForRetry(ctx context.Context, completion registry.ProcessLeaseCompletion, retry registry.Retry) error {
	if r.down.Load() {
		return failure(registry.CodeNoLeader)
	}
	return r.Registry.ReleaseForRetry(ctx, completion, retry)
}

// runJobIntoOutage runs the job "j", whose first attempt fails as an outage begins.
func runJobIntoOutage(t *testing.T, outage time.Duration) (r *leaderless, stop func()) {
	r = &leaderless{Registry: memory.New()}
	w := NewWorker(r, WithLogger(slog.New(slog.DiscardHandler)))
	Handle(w, "flaky", func(_ context.Context, run *Run, _ int) (int, error) {
		if run.Attempt() > 1 {
			return 7, nil
		}
		time.Sleep(time.Second)
		r.failFor(outage)
		return 0, errors.New("injected")
	})
	if _, err := Submit(t.Context(), r, "flaky", 0, ID("j"), Backoff(time.Millisecond, time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		_ = w.Run(ctx)
	}()
	stop = func() {
		cancel()
		<-stopped
	}
	t.Cleanup(stop)
	return r, stop
}

func TestWorker_ReleasesAJobAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const outage = DefaultLeaseTTL / 2
		r, _ := runJobIntoOutage(t, outage)
		time.Sleep(time.Second + outage + 2*time.Second)
		if job, err := Status(t.Context(), r, "j"); err != nil || job.State != registry.StateCompleted {
			t.Errorf("the job is %v: %v", job.State, err)
		}
	})
}

func TestWorker_ShutdownDoesNotWaitOutAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, stop := runJobIntoOutage(t, time.Hour)
		time.Sleep(2 * time.Second)
		began := time.Now()
		stop()
		if took := time.Since(began); took > releaseTimeout {
			t.Errorf("the shutdown took %v", took)
		}
	})
}

func TestWaits_OutlastAnOutage(t *testing.T) {
	for name, wait := range map[string]func(context.Context, registry.Registry) error{
		"Await": func(ctx context.Context, r registry.Registry) error {
			// Without the method AwaitTerminal, Await polls, as it does for a large result.
			_, err := Await[int](ctx, struct{ registry.Registry }{r}, "j")
			return err
		},
		"AwaitTree": func(ctx context.Context, r registry.Registry) error {
			_, err := AwaitTree(ctx, finishedRoot{r}, "j")
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, _ := runJobIntoOutage(t, DefaultLeaseTTL/2)
				if err := wait(t.Context(), r); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// finishedRoot sends AwaitTree straight to its wait for the descendants.
type finishedRoot struct{ registry.Registry }

func (finishedRoot) AwaitTerminal(context.Context, string) (registry.ProcessAwaitOutput, error) {
	return registry.ProcessAwaitOutput{}, nil
}

func TestWorker_RepeatsTheReleaseOfPrefetchedJobs(t *testing.T) {
	var batches atomic.Int32
	failTwice := func(_ context.Context, method string, _, _ any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
		if method == wire.CallNamed["Batch"].Method && batches.Add(1) <= 2 {
			return wire.ErrorToStatus(failure(registry.CodeNoLeader))
		}
		return nil
	}
	unused, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer unused.Close()
	addrs := []string{unused.Addr().String()}
	c, err := client.Dial(addrs, client.WithoutSessions(), client.WithRetryTimeout(0), client.WithDialOptions(grpc.WithUnaryInterceptor(failTwice)))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	w := NewWorker(c, WithLogger(slog.New(slog.DiscardHandler)))
	w.releaseUnstarted(t.Context(), t.Context(), c, []slots.Job{{ClaimedProcess: new(registry.ClaimedProcess)}})
	if sent := batches.Load(); sent != 3 {
		t.Errorf("the release was sent %d times, want 3", sent)
	}
}
