package workflowtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

type fault string

const (
	crash fault = "crash"
	// A partition outlasts the lease, and its requests arrive afterwards. A delay holds up only one request.
	partition    fault = "partition"
	delay        fault = "delay"
	shutdown     fault = "shutdown"
	cancellation fault = "cancellation"
	// crashAndCancellation makes the next replay begin with the request.
	crashAndCancellation fault = "crash and cancellation"
)

var (
	// errCrashed is a permanent error, so that the worker does not retry.
	errCrashed     error = registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "the worker has crashed")
	errNotProposed       = errors.New("the command is not proposed")
	errDown              = errors.New("down")
)

// worker is the connection of a real worker to the registry, at which faults strike. A goroutine cannot
// be killed, so a worker that has crashed winds down without any effect.
type worker struct {
	decide.Log
	*trial
	leaseTTL   time.Duration
	alive      context.Context
	kill, stop context.CancelFunc
	healsAtMs  atomic.Int64
	// The oracle's lock guards executions.
	executions []*execution
}

func (r *trial) startWorker() {
	w := &worker{trial: r, leaseTTL: r.delay("lease", 450, 3000)}
	ctx := work.ContextWithHooks(r.serving, work.Hooks{Attempt: w.beginAttempt, Step: beginStep})
	ctx, w.stop = context.WithCancel(ctx)
	w.alive, w.kill = context.WithCancel(context.Background())
	view := *r.registry
	view.Registry = decide.Through(view.Registry, func(log decide.Log) decide.Log {
		w.Log = log
		return w
	})
	actual := work.NewWorker(&view, work.WithWorkerID(fmt.Sprint("worker-", r.lastValue.Add(1))), work.WithConcurrency(4),
		work.WithLeaseTTL(w.leaseTTL), work.WithDrainTimeout(r.delay("drain", 0, 0, 500)), work.WithSweepInterval(time.Hour),
		work.WithLogger(slog.New(slog.DiscardHandler)), work.WithMiddleware(w.supervise), work.WithJournalCache(cacheBytes))
	var options []work.HandlerOption
	if r.keeps && r.chance("keeps", 0.8) { // the oracle compares the others' replays with the workflows in memory
		options = append(options, work.KeepInMemory())
	}
	if r.plain {
		work.Handle(actual, jobKind, func(ctx context.Context, run *work.Run, _ int) ([]int64, error) {
			return r.runProgram(ctx, run, plainHandler{attemptOf(ctx)})
		})
	} else {
		work.HandleWorkflow(actual, jobKind, func(ctx context.Context, run *work.Run, _ int) ([]int64, error) {
			world := w.beginExecution(ctx, run)
			if r.keeps && r.seed%2 == 1 {
				widen(ctx, run)
			}
			return r.runProgram(ctx, run, world)
		}, options...)
	}
	work.HandleWorkflow(actual, crowdKind, crowd, options...)
	work.Handle(actual, ChildKind, r.runChild)
	r.goroutines.Go(func() {
		if err := actual.Run(ctx); !w.crashed() {
			r.check(err, work.ErrStillRunning)
		}
	})
}

func (r *trial) runProgram(ctx context.Context, run *work.Run, world World) ([]int64, error) {
	switch {
	case r.undoes:
		return r.runSaga(ctx, run, world)
	case r.reruns:
		return r.runAfterFirstStep(ctx, run, world)
	}
	return r.program.Run(ctx, run, world)
}

func (r *trial) runChild(ctx context.Context, _ *work.Run, _ []int64) (int64, error) {
	if !retry.Sleep(ctx, r.delay("child", 1, 50, 400)) {
		return 0, ctx.Err()
	}
	if r.chance("child", failureRates[r.generation]/2) {
		return 0, work.Fail("down", errDown)
	}
	return r.lastValue.Add(1), nil
}

func (w *worker) crashed() bool { return w.alive.Err() != nil }

func (w *worker) supervise(ctx context.Context, run *work.Run, next func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(w.alive, cancel)()
	if a := attemptOf(ctx); a != nil {
		a.locked(func() { a.fence = *run.Lease().Fence() })
		defer a.whileAlive(a.leave)
	}
	return next(ctx)
}

// faultAt counts a point, and returns its fault or "".
func (w *worker) faultAt(point string) (f fault) {
	w.whileAlive(func() {
		f = w.plan[w.points]
		w.points++
		if f == crash || f == cancellation {
			w.counts[string(f)+" "+point]++
		} else if f != "" {
			w.counts[string(f)]++
		}
	})
	return f
}

// whileAlive calls f with the oracle's lock, unless the worker has crashed.
func (w *worker) whileAlive(f func()) {
	w.locked(func() {
		if !w.crashed() {
			w.followExecutions()
			f()
		}
	})
}

func (w *worker) strike(f fault) {
	switch f {
	case crash:
		w.kill()
		w.strike(shutdown)
	case shutdown:
		w.stop()
		w.startWorker()
	case partition:
		outage := w.leaseTTL + w.delay("outage", 4, 370, 3700)
		w.healsAtMs.Store(time.Now().Add(outage).UnixMilli())
		w.startWorker()
		time.Sleep(outage)
	case delay:
		time.Sleep(w.delay("outage", 4, 370, 3700))
	case cancellation:
		w.cancel()
	case crashAndCancellation:
		w.strike(crash)
		w.cancel()
	}
}

// connect waits for the end of a partition.
func (w *worker) connect() error {
	time.Sleep(time.Until(time.UnixMilli(w.healsAtMs.Load())))
	if w.crashed() {
		return errCrashed
	}
	return nil
}

func (w *worker) Read(ctx context.Context, read func(fsm.View)) error {
	if err := w.connect(); err != nil {
		return err
	}
	return w.Log.Read(ctx, read)
}

func (w *worker) Propose(ctx context.Context, decision decide.Decision) (fsm.Result, error) {
	time.Sleep(w.delay("latency", 1, 3, 10))
	if err := w.connect(); err != nil {
		return fsm.Result{}, err
	}
	ctx = context.WithoutCancel(ctx) // the request is on its way
	var isPoint bool
	var before fault
	result, err := w.Log.Propose(ctx, func(records decide.Records) (fsm.Command, error) {
		command, err := decision(records)
		isPoint = err == nil && writesJob(command)
		if isPoint {
			w.notePermits(command)
			before = w.faultAt("before a write")
		}
		if before != "" { // a fault cannot strike under the registry's lock
			return command, errNotProposed
		}
		return command, err
	})
	w.strike(before)
	if before != "" && !w.crashed() {
		result, err = w.Log.Propose(ctx, decision)
	}
	if isPoint {
		w.strike(w.faultAt("after a write"))
	}
	if w.crashed() {
		return fsm.Result{}, errCrashed
	}
	return result, err
}

// writesJob is false for claims, heartbeats and the writes of children.
func writesJob(command fsm.Command) bool {
	switch body := command.Body.(type) {
	case *fsm.Batch:
		return slices.ContainsFunc(body.Commands(), writesJob)
	case *fsm.AppendEvent:
		return body.ProcessID == jobID
	case *fsm.CompleteProcess:
		return body.ProcessID == jobID
	case *fsm.FinishProcesses:
		return slices.ContainsFunc(body.Ends, func(end fsm.FencedEnd) bool { return end.Complete.ProcessID == jobID })
	case *fsm.AcquirePermits, *fsm.Park:
		return true
	}
	return false
}
