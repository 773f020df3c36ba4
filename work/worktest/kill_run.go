package worktest

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/lockqueue"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// trial is one run of a RunWithKills test.
type trial struct {
	t        *testing.T
	registry *memory.Registry
	skipping *skippingLog
	opts     []work.WorkerOption
	// killAt is the kill point, or "" for a run without a kill.
	killAt string
	// ctx is canceled when the test is over, which stops the goroutines of live and killed workers.
	ctx        context.Context
	goroutines sync.WaitGroup

	mu              sync.Mutex
	started, killed bool
	// madeUp holds the generated values seen so far, keyed by their constant prefix.
	madeUp map[string][]string
	// lives holds the generations of each job that the worker has written to.
	lives map[string][]uint64
	// moments lists the kill points before and after each write.
	moments []string
	// lastCall is when the test last called the registry, and waited how much of maxTime it has used.
	lastCall time.Time
	waited   time.Duration
}

// try runs a test once, in a testing/synctest bubble.
func try(t *testing.T, killAt string, test func(*testing.T, work.Registry, Start), opts []work.WorkerOption) *trial {
	t.Helper()
	r := &trial{killAt: killAt, opts: opts, madeUp: make(map[string][]string), lives: make(map[string][]uint64)}
	synctest.Test(t, func(t *testing.T) {
		var end context.CancelFunc
		r.ctx, end = context.WithCancel(context.Background())
		r.t = t
		r.registry, r.skipping = newRegistry()
		defer func() {
			synctest.Wait() // what the worker does at this instant belongs to the test
			end()
			r.goroutines.Wait()
			synctest.Wait() // until the attempts of handlers have ended, too
		}()
		r.lastCall = time.Now()
		test(t, r.through(func(log decide.Log) decide.Log { return outsider{log.(queuingLog), r} }), r.start)
	})
	return r
}

// through returns a view of the registry whose log is wrapped by wrap.
func (r *trial) through(wrap func(decide.Log) decide.Log) *memory.Registry {
	view := *r.registry
	view.Registry = decide.Through(view.Registry, wrap)
	return &view
}

// start implements [Start].
func (r *trial) start(setup func(*work.Worker, work.Registry)) {
	if r.started {
		r.t.Fatal("start was called twice: register all handlers on one worker")
	}
	r.started = true
	r.startWorker(setup)
}

// startWorker starts a worker, and a replacement if it is killed.
func (r *trial) startWorker(setup func(*work.Worker, work.Registry)) {
	l := &life{trial: r}
	l.ctx, l.kill = context.WithCancelCause(context.Background())
	view := r.through(func(log decide.Log) decide.Log { l.queuingLog = log.(queuingLog); return l })
	w := work.NewWorker(view, slices.Concat(options(l, &r.goroutines), []work.WorkerOption{work.WithConcurrency(1), work.WithMiddleware(l.endContext)}, r.opts)...)
	setup(w, view)
	r.goroutines.Go(func() {
		if err := w.Run(r.skipping.workerContext(r.ctx)); err != nil && l.ctx.Err() == nil {
			r.t.Error(err)
		}
	})
	r.goroutines.Go(func() {
		select {
		case <-l.ctx.Done():
			time.Sleep(time.Millisecond) // which is over when all that the dead worker did has ended
			if r.ctx.Err() == nil {
				r.abandonStarted()
				r.startWorker(setup)
			}
		case <-r.ctx.Done():
		}
	})
}

// abandonStarted requests the abandonment of at-most-once jobs that have started. In a cluster,
// another worker on the same host abandons them when it detects that their owner is dead.
func (r *trial) abandonStarted() {
	for _, record := range r.running() {
		if record.Disposition == registry.OwnerBound && record.FirstStarted != nil {
			if _, err := r.registry.RequestProcessAbandon(r.ctx, record.ID, registry.AbandonRequest{RequestedBy: "worktest"}, nil); err != nil {
				r.t.Error(err)
			}
		}
	}
}

func (r *trial) running() []registry.ProcessRecord {
	records, err := registry.Collect(r.ctx, r.registry.ListNonTerminal)
	if err != nil {
		r.t.Error(err)
	}
	return records
}

// outsider wraps the registry's log for the calls of the test function.
type outsider struct {
	queuingLog
	trial *trial
}

// Read implements [decide.Log].
func (o outsider) Read(ctx context.Context, read func(fsm.View)) error {
	o.wait()
	return o.queuingLog.Read(ctx, read)
}

// Propose implements [decide.Log].
func (o outsider) Propose(ctx context.Context, decision decide.Decision) (fsm.Result, error) {
	o.wait()
	return o.queuingLog.Propose(ctx, decision)
}

// WaitForTurn implements [queuingLog].
func (o outsider) WaitForTurn(ctx context.Context, call *lockqueue.Call) lockqueue.Outcome {
	o.wait()
	return o.queuingLog.WaitForTurn(ctx, call)
}

// wait advances the fake clock by an instant, so that the worker first does everything it can and
// every run has the same order. It also fails a test that would wait forever.
func (o outsider) wait() {
	time.Sleep(time.Nanosecond)
	if o.trial.countCall() > maxTime {
		var jobs []string
		for _, record := range o.trial.running() {
			jobs = append(jobs, record.ID)
		}
		o.trial.t.Fatalf("the test is still waiting after %v of fake time that was not skipped; unfinished jobs: %s", maxTime, strings.Join(jobs, ", "))
	}
}

// countCall returns how long the test has waited. A long pause between its calls was skipped, and
// counts only a little, so that an endless series of timers still reaches the limit.
func (r *trial) countCall() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waited += min(time.Since(r.lastCall), time.Minute)
	r.lastCall = time.Now()
	return r.waited
}

// addMoments adds the kill points around a write. Writes with the same name, such as progress,
// count once, because a restarted handler repeats them.
func (r *trial) addMoments(before, after string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() == nil && !slices.Contains(r.moments, before) {
		r.moments = append(r.moments, before, after)
	}
}

// killsAt reports whether to kill the worker at this point. It does so at most once, and never
// after the test.
func (r *trial) killsAt(moment string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if moment != r.killAt || r.killed || r.ctx.Err() != nil {
		return false
	}
	r.killed = true
	return true
}
