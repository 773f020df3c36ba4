package workflows

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/workflowtest"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/work"
)

var (
	failureRates = map[string]float64{"risky": 0.5, "sql": 0.15, "once": 0.15, "limited": 0.15, "question": 0.15}
	durations    = []time.Duration{0, 20 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond}
)

// world implements [workflowtest.World] for one run of the workflow's function.
type world struct {
	process    *Process
	database   Database
	run        *work.Run
	startToken uint64
	// mayBeRehearsal holds events back. Nothing follows those of a rehearsal, so they are never reported.
	mayBeRehearsal func() bool
	rejected       map[workflowtest.Call]bool

	mu         sync.Mutex
	unreported []history.Report
}

// startsKey is the context key of a counter: the runs of the workflow's function in one attempt.
type startsKey struct{}

func (p *Process) work(ctx context.Context) error {
	leaseTTL, err := time.ParseDuration(os.Getenv("LEASE_TTL_MS") + "ms")
	if err != nil {
		return err
	}
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL")+"&pool_max_conns=16")
	if err != nil {
		return err
	}
	worker := p.NewWorker(viaPgx(pool), os.Getenv("KEEP_IN_MEMORY") == "true",
		work.WithConcurrency(10), work.WithLeaseTTL(leaseTTL), work.WithDrainTimeout(200*time.Millisecond))
	return worker.Run(ctx)
}

// NewWorker returns a worker for the workflows, but not for their children. keeps selects [work.KeepInMemory].
func (p *Process) NewWorker(database Database, keeps bool, workerOptions ...work.WorkerOption) *work.Worker {
	begin := func(ctx context.Context, _ *work.Run, next func(context.Context) error) error {
		return next(context.WithValue(ctx, startsKey{}, new(int)))
	}
	var options []work.HandlerOption
	if keeps {
		options = append(options, work.KeepInMemory())
	}
	worker := work.NewWorker(p.Cluster, append(workerOptions, work.WithMiddleware(begin))...)
	work.HandleWorkflow(worker, Kind, func(ctx context.Context, run *work.Run, seed uint64) ([]int64, error) {
		starts := ctx.Value(startsKey{}).(*int)
		*starts++
		// An attempt's first start is never a rehearsal, unless it has resumed a workflow from memory.
		isReal := *starts == 1 && !keeps
		w := &world{
			process: p, database: database, run: run, startToken: run.Lease().Fence().FencingToken,
			mayBeRehearsal: func() bool { return !isReal && run.Replaying(ctx) },
			rejected:       make(map[workflowtest.Call]bool),
		}
		w.report(history.Report{Type: history.ReportBegan})
		if seed%2 == 0 {
			if err := prelude(ctx, run); err != nil {
				return nil, err
			}
		}
		return programOf(seed).Run(ctx, run, w)
	}, options...)
	return worker
}

// prelude lets a program run in a workflow that was resumed from memory. Few programs are suspended
// often enough by themselves.
func prelude(ctx context.Context, run *work.Run) error {
	for i := range 3 {
		if _, err := work.Timer(ctx, run, fmt.Sprint("prelude ", i), 400*time.Millisecond).Await(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (w *world) report(report history.Report) {
	report.Job, report.Token = w.run.ID(), w.run.Lease().Fence().FencingToken
	report.StartToken = w.startToken
	w.process.Report(report)
}

func (w *world) Observe(event workflowtest.Event) {
	// A rejected call counts as never made: its step must not run, and giving it up reaches no goal.
	if event.Type == workflowtest.Rejected {
		w.rejected[event.Call] = true
	}
	if w.rejected[event.Call] {
		return
	}
	value := history.Digest(cmp.Or(event.Value, event.Argument))
	w.mu.Lock()
	w.unreported = append(w.unreported, history.Report{Type: history.ReportType(event.Type), Kind: event.Kind, Call: event.Path, Value: value, NowMs: uint64(event.AtMs)})
	w.mu.Unlock()
	if !w.mayBeRehearsal() {
		w.reportEvents()
	}
}

func (w *world) reportEvents() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, event := range w.unreported {
		w.report(event)
	}
	w.unreported = nil
}

func (w *world) Act(ctx context.Context, call workflowtest.Call) (int64, error) {
	return w.act(ctx, call, nil)
}

func (w *world) SQLStep(ctx context.Context, name string, call workflowtest.Call, opts []work.StepOption) (int64, error) {
	return w.database(ctx, w.run, name, func(ctx context.Context, insert inserter) (int64, error) { return w.act(ctx, call, insert) }, opts)
}

func (w *world) act(ctx context.Context, call workflowtest.Call, insert inserter) (int64, error) {
	w.reportEvents()
	value := newValue()
	text := fmt.Sprint(value)
	w.report(history.Report{Type: history.ReportExecuted, Kind: call.Kind, Call: call.Path, Value: history.Digest(text), Key: work.IdempotencyKey(ctx)})
	if insert != nil {
		if err := insert(w.run.ID(), call.Path, text); err != nil {
			return 0, err
		}
	}
	if chance(0.5) { // many real functions ignore their context
		ctx = context.WithoutCancel(ctx)
	}
	if !retry.Sleep(ctx, durations[rand.N(len(durations))]) {
		return 0, ctx.Err()
	}
	if chance(failureRates[call.Kind]) {
		return 0, errors.New("planned")
	}
	w.report(history.Report{Type: history.ReportReturned, Call: call.Path, Value: history.Digest(text)})
	return value, nil
}
