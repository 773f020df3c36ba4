package simtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	jobKind      = "job"
	scheduleName = "tick"
	tickInterval = 30 * time.Second
	signalName   = "go"
	// plannedFailure is the code of a job whose plan is to fail.
	plannedFailure = "planned"
)

// plan is the input of a job, and says what its handler does between its first and its last step.
type plan struct {
	// StepTime is how long the first step takes, and Flaky makes half of its runs fail.
	StepTime time.Duration
	Flaky    bool
	Parallel int
	Timer    time.Duration
	Signal   bool
	Children int
	// AwaitChild waits for a submitted job while a step runs.
	AwaitChild bool
	// Timeout limits the wait for a signal that never comes.
	Timeout time.Duration
	// Fails makes the job fail instead of running its last step.
	Fails bool
}

func drawPlan(random *rand.Rand) plan {
	p := plan{StepTime: between(random, 0, 50*time.Millisecond), Flaky: random.IntN(10) == 0}
	switch random.IntN(12) {
	case 0, 1:
		p.StepTime = between(random, time.Second, 20*time.Second)
	case 2:
		p.Timer = between(random, time.Second, 2*time.Minute)
	case 3:
		p.Signal = true
	case 4:
		p.Parallel = 2 + random.IntN(2)
	case 5:
		p.Children = 1 + random.IntN(2)
	case 6:
		p.AwaitChild = true
	case 7:
		p.Fails = true
	case 8:
		p.Timeout = between(random, time.Second, time.Minute)
	}
	return p
}

// worker is a worker process across its restarts.
type worker struct {
	host     netip.Addr
	endpoint *simnet.Endpoint
	// shutDown begins a graceful shutdown, and stopped is closed at its end.
	shutDown context.CancelFunc
	stopped  chan struct{}
}

func (s *simulation) startWorker(w *worker) {
	ctx, cancel := context.WithCancel(s.ctx)
	endpoint, stopped := s.network.Attach(w.host), make(chan struct{})
	w.endpoint, w.shutDown, w.stopped = endpoint, cancel, stopped
	options := []work.WorkerOption{
		work.WithLeaseTTL(s.settings.LeaseTTL), work.WithConcurrency(s.settings.WorkerSlots), work.WithDrainTimeout(5 * time.Second),
		work.WithSweepInterval(time.Minute), work.WithWorkerID(w.host.String()), work.WithLogger(slog.New(slog.DiscardHandler)),
	}
	if !s.settings.Prefetch {
		options = append(options, work.WithoutPrefetch())
	}
	started := s.workflows.newWorker(w.host.String(), s.dial(endpoint), options)
	s.orders.handleOn(started)
	work.Handle(started, jobKind, s.jobs.handle)
	work.Schedule(started, scheduleName, "@every "+tickInterval.String(), jobKind, plan{})
	s.background.Go(func() {
		defer close(stopped)
		defer endpoint.Kill()
		err := started.Run(ctx)
		if ctx.Err() == nil {
			s.violated("the worker on %s exits unexpectedly: %v", w.host, err)
		}
	})
}

// handle runs a job. Its result is that of its last step.
func (l *ledger) handle(ctx context.Context, run *work.Run, p plan) (int, error) {
	if _, err := l.step(ctx, run, "first", p.StepTime, p.Flaky); err != nil {
		return 0, err
	}
	var err error
	switch {
	case p.Timer > 0:
		_, err = work.Timer(ctx, run, "timer", p.Timer).Await(ctx)
	case p.Signal:
		_, err = work.OnSignal[string](ctx, run, signalName).Await(ctx)
	case p.Parallel > 0:
		_, err = work.Map(ctx, run, "parallel", []string{"a", "b", "c"}[:p.Parallel], p.Parallel, func(ctx context.Context, name string) (int, error) {
			return l.step(ctx, run, name, rand.N(time.Second), false)
		})
	case p.Children > 0:
		var children []*work.Future[int]
		for i := range p.Children {
			children = append(children, work.Spawn[int](ctx, run, fmt.Sprint("child-", i), jobKind, plan{StepTime: time.Duration(i) * time.Second}))
		}
		_, err = work.All(ctx, children...)
	case p.AwaitChild:
		err = l.awaitChild(ctx, run)
	case p.Timeout > 0:
		err = awaitTimeout(ctx, run, p.Timeout)
	case p.Fails:
		err = work.Fail(plannedFailure, errors.New("a permanent failure"))
	}
	if err != nil {
		return 0, err
	}
	return l.step(ctx, run, lastStep, 0, false)
}

func (l *ledger) awaitChild(ctx context.Context, run *work.Run) error {
	child, err := work.Submit(ctx, l.producer, jobKind, plan{StepTime: time.Second}, work.ID(run.ID()+"-child"), work.CausedBy(run.ID()))
	if err != nil {
		return err
	}
	beside := work.Go(ctx, run, func(ctx context.Context) (int, error) {
		return l.step(ctx, run, "beside", rand.N(2*time.Second), false)
	})
	if _, err = work.AwaitChild[int](ctx, run, child.ID); err != nil {
		return err
	}
	_, err = beside.Await(ctx)
	return err
}

func awaitTimeout(ctx context.Context, run *work.Run, d time.Duration) error {
	ctx, cancel := work.WithTimeout(ctx, run, "patience", d)
	defer cancel()
	if _, err := work.OnSignal[string](ctx, run, "never").Await(ctx); !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}

const lastStep = "last"

func (l *ledger) step(ctx context.Context, run *work.Run, name string, takes time.Duration, flaky bool) (int, error) {
	result, err := work.Do(ctx, run, name, func(ctx context.Context) (int, error) {
		return l.runStep(ctx, run, name, takes, flaky)
	}, work.StepAttempts(100), work.StepBackoff(time.Second, 5*time.Second))
	if err == nil {
		l.stepReturned(run, name, result)
	}
	return result, err
}

// runStep is the function of every step. Each of its runs has a different result.
func (l *ledger) runStep(ctx context.Context, run *work.Run, name string, takes time.Duration, flaky bool) (int, error) {
	result := l.stepBegan(run, name)
	if takes > 0 && !retry.Sleep(ctx, takes) {
		return 0, ctx.Err()
	}
	if flaky && rand.IntN(2) == 0 {
		return 0, errors.New("a transient failure")
	}
	return result, nil
}
