// These tests of package work need a real node. They have a directory of their own, because
// `go mod tidy` in a user's module loads the tests of every package that it imports.
//lint:file-ignore SA1019 Released applications use the deprecated calls, so the tests cover them too.

package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

func TestMain(m *testing.M) {
	if addrs := os.Getenv(helperEnv); addrs != "" {
		if err := helperWorker(strings.Split(addrs, ","), os.Getenv(helperTTLEnv), os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(paralleltest.Main(m))
}

func dial(t *testing.T, nodes *nodetest.Cluster) *client.Client {
	t.Helper()
	c, err := client.Dial(nodes.Addrs(), client.WithRetryTimeout(nodetest.Patience))
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// submit submits a job whose ID is its kind, unless an option sets another.
func submit(t *testing.T, r work.Registry, kind string, input any, opts ...work.Option) {
	t.Helper()
	_, err := work.Submit(t.Context(), r, kind, input, append([]work.Option{work.ID(kind)}, opts...)...)
	check(t, err)
}

// registerWork submits a job of the kind "email".
func registerWork(t *testing.T, c *client.Client, id string, disposition registry.RecoveryDisposition, opts ...work.Option) {
	t.Helper()
	opts = append(opts, work.ID(id))
	if disposition == registry.OwnerBound {
		opts = append(opts, work.Once())
	}
	_, err := work.Submit(t.Context(), c, "email", nil, opts...)
	check(t, err)
}

// startWorker runs a worker until stop is called, or the test ends.
func startWorker(t *testing.T, c work.Registry, handler func(context.Context, *work.Run, any) (any, error), opts ...work.WorkerOption) (w *work.Worker, stop func()) {
	t.Helper()
	w = work.NewWorker(c, append([]work.WorkerOption{work.WithDrainTimeout(0), work.WithLogger(slog.New(slog.DiscardHandler))}, opts...)...)
	work.Handle(w, "email", handler)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := next(t, ended, "the end of a worker"); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return w, stop
}

// next waits for what comes next.
func next[T any](t *testing.T, from <-chan T, what string) T {
	t.Helper()
	select {
	case value := <-from:
		return value
	case <-time.After(nodetest.Patience):
		t.Fatalf("no sign of %s", what)
		panic("unreachable")
	}
}

// awaitState waits until a process is in a state, and returns its record.
func awaitState(t *testing.T, c *client.Client, id string, state registry.ProcessState) registry.ProcessRecord {
	t.Helper()
	for deadline := time.Now().Add(nodetest.Patience); ; time.Sleep(5 * time.Millisecond) {
		record, err := c.GetProcess(registry.WithLargeValues(t.Context()), id)
		check(t, err)
		if record.Status.State == state {
			return record
		}
		if record.Status.State.Terminal() || time.Now().After(deadline) {
			t.Fatalf("%s is %s, want %s: %+v", id, record.Status.State, state, record.Status.AwaitOutput)
		}
	}
}

// TestWorker_ThreeRunEachProcessOnce: three workers, each with a connection of
// its own, share 300 processes; in the second round the leader is stopped in the
// middle of it.
func TestWorker_ThreeRunEachProcessOnce(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	const workers, processes, concurrency = 3, 300, 5
	for _, test := range []struct {
		name string
		// stopAt is the run after which the leader is stopped; those after twice
		// as many end only when it is gone.
		stopAt int
	}{{"undisturbed", 0}, {"while the leader is stopped", processes / 3}} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			nodes := nodetest.Start(t, 3, nil)
			c := dial(t, nodes)
			var registering sync.WaitGroup
			for i := range 20 {
				registering.Go(func() {
					for j := i; j < processes; j += 20 {
						registerWork(t, c, fmt.Sprintf("p%03d", j), []registry.RecoveryDisposition{registry.Rerunnable, registry.OwnerBound}[j%2])
					}
				})
			}
			registering.Wait()

			var mu sync.Mutex
			runs, total, done := map[string]int{}, 0, make(chan struct{})
			stopLeader, stopped := make(chan struct{}), make(chan struct{})
			// Nobody goes on before everybody has begun, so that all take part.
			var begun sync.WaitGroup
			begun.Add(workers)
			for range workers {
				first := sync.OnceFunc(begun.Done)
				startWorker(t, dial(t, nodes), func(_ context.Context, run *work.Run, _ any) (any, error) {
					first()
					begun.Wait()
					mu.Lock()
					runs[run.Process().ID]++
					total++
					if total == test.stopAt {
						close(stopLeader)
					}
					if total == processes {
						close(done)
					}
					last := total > 2*test.stopAt
					mu.Unlock()
					if last {
						<-stopped
					}
					return run.Lease().Lease().FencingToken, nil
				}, work.WithConcurrency(concurrency))
			}
			if test.stopAt > 0 {
				next(t, stopLeader, "the middle")
				nodes.Stop(nodes.AwaitLeader())
			}
			close(stopped)
			next(t, done, "the last run")
			for i := range processes {
				id := fmt.Sprintf("p%03d", i)
				record := awaitState(t, c, id, registry.StateCompleted)
				events, err := c.CountEventsThrough(t.Context(), id, registry.EventCompleted, 1<<62)
				check(t, err)
				if status, err := c.CheckFence(t.Context(), id, 1); err != nil || fmt.Sprint(status.FencingToken) != string(record.Status.AwaitOutput.Value) {
					t.Errorf("%s was leased again after its run: %+v, ended by %s, %v", id, status, record.Status.AwaitOutput.Value, err)
				}
				mu.Lock()
				if runs[id] != 1 || events != 1 {
					t.Errorf("%s ran %d times and ended %d times", id, runs[id], events)
				}
				mu.Unlock()
			}
		})
	}
}

// TestWorker_OnACluster is one worker after the other on one cluster.
func TestWorker_OnACluster(t *testing.T) {
	t.Parallel()
	nodes := nodetest.Start(t, 3, nil)
	c := dial(t, nodes)
	t.Run("idle, it starts new work at once", func(t *testing.T) {
		began := make(chan string)
		startWorker(t, dial(t, nodes), func(_ context.Context, run *work.Run, _ any) (any, error) {
			began <- run.Process().ID
			return nil, nil
		}, work.WithSweepInterval(time.Hour))
		for i := range 5 {
			id := fmt.Sprint("idle-", i)
			registered := time.Now()
			registerWork(t, c, id, registry.Rerunnable)
			if got := next(t, began, "the run"); got != id {
				t.Errorf("%s ran, want %s", got, id)
			}
			if took := time.Since(registered); took > registry.MaxClaimWaitMs*time.Millisecond/4 {
				t.Errorf("it began after %v", took)
			}
			awaitState(t, c, id, registry.StateCompleted)
		}
	})
	t.Run("a panic is a failure, and the worker goes on", func(t *testing.T) {
		registerWork(t, c, "panics", registry.Rerunnable, work.Attempts(1))
		startWorker(t, dial(t, nodes), func(_ context.Context, run *work.Run, _ any) (any, error) {
			if run.Process().ID == "panics" {
				panic("boom")
			}
			return nil, nil
		}, work.WithConcurrency(1))
		output := awaitState(t, c, "panics", registry.StateFailed).Status.AwaitOutput
		if output.Code != work.FailurePanic || !strings.HasPrefix(output.Message, "boom\n") {
			t.Errorf("it ended with %+v", output)
		}
		registerWork(t, c, "after the panic", registry.Rerunnable)
		awaitState(t, c, "after the panic", registry.StateCompleted)
	})
	t.Run("a retry waits its time, and attempts come to an end", func(t *testing.T) {
		const delay = 1500 * time.Millisecond
		type attempt struct {
			number uint64
			at     time.Time
		}
		attempts := make(chan attempt, 10)
		startWorker(t, dial(t, nodes), func(_ context.Context, run *work.Run, _ any) (any, error) {
			attempts <- attempt{run.Attempt(), time.Now()}
			return nil, work.Retry(delay, errors.New("not yet"))
		})
		registerWork(t, c, "retries", registry.Rerunnable, work.Attempts(2))
		first, second := next(t, attempts, "the first attempt"), next(t, attempts, "the second attempt")
		if first.number != 1 || second.number != 2 || second.at.Sub(first.at) < delay {
			t.Errorf("%+v, then %+v", first, second)
		}
		if output := awaitState(t, c, "retries", registry.StateFailed).Status.AwaitOutput; output.Message != "not yet" || len(attempts) != 0 {
			t.Errorf("it ended with %+v, %d attempts too many", output, len(attempts))
		}
	})
	t.Run("what is granted while it stops is given back", func(t *testing.T) {
		registerWork(t, c, "granted", registry.Rerunnable)
		leaving, leave := context.WithCancel(t.Context())
		defer leave()
		granted := false
		// The worker is stopped between the grant and its answer.
		loseAnswer := func(ctx context.Context, method string, request, answer any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
			err := invoke(ctx, method, request, answer, conn, options...)
			if claims, ok := answer.(*pb.ClaimNextResponse); ok && len(claims.GetClaims()) > 0 && !granted {
				granted = true
				leave()
				return status.FromContextError(leaving.Err()).Err()
			}
			return err
		}
		stopping, err := client.Dial(nodes.Addrs(), client.WithDialOptions(grpc.WithUnaryInterceptor(loseAnswer)))
		check(t, err)
		defer stopping.Close()
		w := work.NewWorker(stopping, work.WithLogger(slog.New(slog.DiscardHandler)))
		work.Handle(w, "email", func(context.Context, *work.Run, any) (any, error) { t.Error("it was run"); return nil, nil })
		check(t, w.Run(leaving))
		job, err := work.Status(t.Context(), c, "granted")
		lease, leaseErr := c.GetProcessLease(t.Context(), "granted")
		if err != nil || leaseErr != nil || !granted || lease != nil || job.Runs.Failures != 0 || job.Runs.Attempts != 1 {
			t.Errorf("granted: %t, then %+v, %v, and a lease %+v, %v", granted, job, err, lease, leaseErr)
		}
		check(t, work.Cancel(t.Context(), c, "granted", "the end of the test"))
	})
	t.Run("a job waits for a time, a signal and another job", func(t *testing.T) {
		worker := dial(t, nodes)
		startWorker(t, worker, func(ctx context.Context, run *work.Run, _ any) (any, error) {
			if run.ID() == "child" {
				return work.OnSignal[string](ctx, run, "approve").Await(ctx)
			}
			if _, err := work.Timer(ctx, run, "pause", time.Second).Await(ctx); err != nil {
				return nil, err
			}
			return work.AwaitChild[string](ctx, run, "child")
		}, work.WithConcurrency(1))
		began := time.Now()
		registerWork(t, c, "parent", registry.Rerunnable)
		registerWork(t, c, "child", registry.Rerunnable)
		for deadline := time.Now().Add(nodetest.Patience); ; time.Sleep(5 * time.Millisecond) {
			job, err := work.Status(t.Context(), c, "parent")
			check(t, err)
			if job.Runs.Parked != nil && job.Runs.Parked.ProcessID == "child" {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("it does not wait for its child: %+v", job)
			}
		}
		if slept := time.Since(began); slept < time.Second {
			t.Errorf("it slept for %v", slept)
		}
		check(t, work.Signal(t.Context(), c, "child", "approve", "yes"))
		if result, err := work.Await[string](t.Context(), c, "parent"); err != nil || result != "yes" {
			t.Errorf("%q, %v", result, err)
		}
	})
	stopped := func(t *testing.T, ttl time.Duration, id string) (causes <-chan error) {
		began, ended := make(chan string), make(chan error, 1)
		startWorker(t, dial(t, nodes), func(ctx context.Context, run *work.Run, _ any) (any, error) {
			began <- run.Process().ID
			<-ctx.Done()
			ended <- context.Cause(ctx)
			return nil, ctx.Err()
		}, work.WithLeaseTTL(ttl))
		registerWork(t, c, id, registry.OwnerBound)
		next(t, began, "the run")
		return ended
	}
	t.Run("a request to cancel reaches the handler at once", func(t *testing.T) {
		// A look with the renewal would be in hours.
		causes := stopped(t, 12*time.Hour, "cancelled")
		reason := "too late"
		_, err := c.AppendEvent(t.Context(), "cancelled", registry.CancelRequest("cancelled", &reason), nil)
		check(t, err)
		if cause := next(t, causes, "the end of the context"); !errors.Is(cause, work.ErrCancelRequested) {
			t.Errorf("the cause is %v", cause)
		}
		if output := awaitState(t, c, "cancelled", registry.StateCancelled).Status.AwaitOutput; output.Message != reason {
			t.Errorf("it ended with %+v", output)
		}
	})
	t.Run("a request to abandon reaches the handler", func(t *testing.T) {
		causes := stopped(t, 3*time.Second, "abandoned")
		_, err := c.RequestProcessAbandon(t.Context(), "abandoned", registry.AbandonRequest{RequestedBy: "me", RequestedAtMs: 1}, nil)
		check(t, err)
		if cause := next(t, causes, "the end of the context"); !errors.Is(cause, work.ErrAbandonRequested) {
			t.Errorf("the cause is %v", cause)
		}
		record := awaitState(t, c, "abandoned", registry.StateAbandoned)
		if evidence := record.Status.AwaitOutput.Evidence; evidence.Writer != registry.WriterReconciledRequest || *evidence.Owner != record.FirstStarted.Owner {
			t.Errorf("it ended with %+v", evidence)
		}
	})
	t.Run("a drain gives back what may be run again and abandons the rest", func(t *testing.T) {
		began := make(chan string)
		w, stop := startWorker(t, dial(t, nodes), func(ctx context.Context, run *work.Run, _ any) (any, error) {
			began <- run.Process().ID
			<-ctx.Done()
			return nil, ctx.Err()
		})
		registerWork(t, c, "drain-free", registry.Rerunnable)
		registerWork(t, c, "drain-bound", registry.OwnerBound)
		next(t, began, "a run")
		next(t, began, "a run")
		stop()
		record := awaitState(t, c, "drain-bound", registry.StateAbandoned)
		if evidence := record.Status.AwaitOutput.Evidence; evidence.Writer != registry.WriterOwnerDrain || *evidence.Owner != record.FirstStarted.Owner {
			t.Errorf("it ended with %+v", evidence)
		}
		if got := fmt.Sprint(w.Drained()); got != "{[drain-free] [drain-bound] []}" {
			t.Errorf("drained: %s", got)
		}
		// It goes on with the next worker, at once.
		startWorker(t, dial(t, nodes), func(context.Context, *work.Run, any) (any, error) { return nil, nil })
		awaitState(t, c, "drain-free", registry.StateCompleted)
	})
}

// helperEnv makes this test binary a worker of its own process, over the cluster
// with these addresses; helperTTLEnv says how long its leases last.
const (
	helperEnv    = "HOLDFAST_TEST_WORKER"
	helperTTLEnv = "HOLDFAST_TEST_WORKER_TTL"
)

// helperReport is what a worker in a process of its own says.
type helperReport struct {
	// Began is the process that it begins.
	Began string `json:",omitempty"`
	// Stopped is the process whose handler was stopped, Lost that this was
	// because the lease was lost, and Late the code of a completion of rerunnable
	// work that was tried nevertheless.
	Stopped string `json:",omitempty"`
	Lost    bool   `json:",omitempty"`
	Late    registry.Code
}

// helperWorker runs a worker whose handlers go on until they are stopped.
func helperWorker(addrs []string, ttl string, out io.Writer) error {
	leaseTTL, err := time.ParseDuration(ttl)
	if err != nil {
		return err
	}
	c, err := client.Dial(addrs, client.WithRetryTimeout(nodetest.Patience))
	if err != nil {
		return err
	}
	defer c.Close()
	reports := make(chan helperReport)
	go func() {
		for report := range reports {
			_ = json.NewEncoder(out).Encode(report)
		}
	}()
	w := work.NewWorker(c, work.WithWorkerID("helper"), work.WithLeaseTTL(leaseTTL), work.WithSweepInterval(100*time.Millisecond))
	work.Handle(w, "email", func(ctx context.Context, run *work.Run, _ any) (string, error) {
		id := run.Process().ID
		reports <- helperReport{Began: id}
		<-ctx.Done()
		report := helperReport{Stopped: id, Lost: errors.Is(context.Cause(ctx), client.ErrLeaseLost)}
		if run.Process().Disposition == registry.Rerunnable {
			late := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`"by the helper"`)}
			_, err := c.CompleteProcess(context.WithoutCancel(ctx), id, late, run.Lease().Fence())
			report.Late = registry.CodeOf(err)
		}
		reports <- report
		return "by the helper", nil
	})
	return w.Run(context.Background())
}

// startHelper starts a worker in a process of its own, and waits until it has
// begun this many runs.
func startHelper(t *testing.T, nodes *nodetest.Cluster, ttl time.Duration, runs int) (*exec.Cmd, *json.Decoder) {
	t.Helper()
	helper := exec.Command(os.Args[0])
	helper.Env = append(os.Environ(), helperEnv+"="+strings.Join(nodes.Addrs(), ","), helperTTLEnv+"="+ttl.String())
	helper.Stderr = os.Stderr
	out, err := helper.StdoutPipe()
	check(t, err)
	check(t, helper.Start())
	t.Cleanup(func() {
		if helper.ProcessState == nil {
			_ = helper.Process.Kill()
			_ = helper.Wait()
		}
	})
	reports := json.NewDecoder(out)
	for range runs {
		var report helperReport
		check(t, reports.Decode(&report))
		if report.Began == "" {
			t.Fatalf("the helper says %+v", report)
		}
	}
	return helper, reports
}
