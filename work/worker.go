package work

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Registry is the registry that this package works on: a client.Client, or the registry in
// memory in a test.
type Registry interface {
	registry.Registry
	registry.Queue
}

// handler does one attempt at a job. The value is stored as JSON.
type handler func(ctx context.Context, run *Run) (any, error)

// Worker runs jobs of the kinds that it has handlers for: see Handle. For each
// it keeps a lease renewed, runs the handler and stores the result. It also
// looks for work that other workers left behind. Spec 7.2 to 7.4. Its methods
// are safe for concurrent use.
type Worker struct {
	workerOptions
	registry Registry
	handlers map[string]handler
	// misuse is the error of a wrong call of NewWorker, Handle or Schedule. Run returns it.
	misuse    error
	schedules []*schedule
	sweeper   sweeper

	// slots has a token for each running handler.
	slots chan struct{}
	// warned has the warnings about handlers that have been logged.
	warned sync.Map

	mu      sync.Mutex
	running bool
	// runs are the attempts under way.
	runs map[*Run]struct{}
	// orphans are owner_bound processes that this worker has started and lost, and
	// that it could not end as abandoned yet.
	orphans map[string]registry.LeaseOwnerIdentity
	drained Drained
}

// NewWorker returns a worker. Give it handlers with Handle, and start it with
// Run, which also tells if an option was wrong.
func NewWorker(r Registry, opts ...WorkerOption) *Worker {
	misuse := cmp.Or(rules.ValidatePresent("registry", r), rules.ValidateAllPresent("opts", opts))
	if misuse != nil {
		r, opts = nil, nil // Run tells
	}
	w := &Worker{
		workerOptions: newWorkerOptions(r, opts), registry: r, handlers: make(map[string]handler), misuse: misuse,
		runs: make(map[*Run]struct{}), orphans: make(map[string]registry.LeaseOwnerIdentity),
	}
	w.sweeper.worker = w
	return w
}

// Handle makes the worker run jobs of a kind with fn. Call it before Run, once
// for each kind. The input of the job is decoded into an In, and the result is
// stored, both with encoding/json.
//
// An error of fn is a failed attempt, and the job's own policy says when it is
// tried again: see Attempts and Backoff. Return Retry to choose that time, or
// Fail to end the job. A panic counts as an error.
//
// The context of fn ends when the work has to stop. context.Cause then tells
// why: client.ErrLeaseLost, ErrCancelRequested, ErrAbandonRequested, ErrDraining
// or ErrProcessEnded. Return soon then, with an error.
func Handle[In, Out any](w *Worker, kind string, fn func(ctx context.Context, run *Run, in In) (Out, error)) {
	if fn == nil {
		w.handle(kind, nil)
		return
	}
	w.handle(kind, func(ctx context.Context, run *Run) (any, error) {
		var in In
		if err := json.Unmarshal(inputOf(run.process.Input), &in); err != nil {
			return nil, fmt.Errorf("the input is no %T: %w", in, err)
		}
		return fn(ctx, run, in)
	})
}

func (w *Worker) handle(kind string, h handler) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.running:
		w.logger.Error("a handler came after Run and is not used: call Handle before it", "kind", kind)
	case checkKind(kind) != nil:
		w.misuse = checkKind(kind)
	case h == nil:
		w.misuse = invalid("fn", "fn is nil: kind %q has no handler", kind)
	case w.handlers[kind] != nil:
		w.misuse = invalid("kind", "kind %q has two handlers", kind)
	default:
		w.handlers[kind] = h
	}
}

// Run works until the context ends or the client is closed. Then it drains: it
// takes no new work, gives handlers the drain timeout to finish, cancels their
// contexts, and waits for them. Work that was stopped is released if it is
// rerunnable. Otherwise it ends as abandoned, because nobody may run it again.
// Drained lists both.
//
// Run returns nil after that. It returns an error, which it also logs, if an
// option or a handler was wrong, if a handler has not returned 10 s after its
// context was cancelled, or if the cluster refuses this worker permanently, for
// example with PermissionDenied. Only one Run at a time is possible.
func (w *Worker) Run(ctx context.Context) error {
	err := w.run(ctx)
	if err != nil {
		w.logger.Error("the worker has stopped", "worker", w.id, "error", err)
	}
	return err
}

func (w *Worker) run(ctx context.Context) error {
	if err := cmp.Or(rules.ValidateContext(ctx), w.start()); err != nil {
		return err
	}
	defer w.stop()
	// Options for one call, such as a stamp, must not apply to the work.
	ctx = registry.WithOptions(ctx, registry.CallOptions{})
	// Attempts under way may write until the drain is over.
	writeCtx, cancelWrites := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelWrites()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(w.lifetime, cancel)()

	var sweeping, working sync.WaitGroup
	sweeping.Go(func() { w.sweeper.run(ctx) })
	sweeping.Go(func() { w.runSchedules(ctx) })
	// A large worker asks several times at once, so that one answer is on its way while it starts another.
	claimers := min(3, max(1, w.concurrency/registry.MaxClaims))
	ended, idle := make(chan error), make(chan func())
	for range claimers {
		go func() { ended <- w.claimWork(ctx, writeCtx, &working, idle) }()
	}
	var err error
	for range claimers {
		err = cmp.Or(err, <-ended)
		cancel()
	}
	close(idle)
	sweeping.Wait()
	drainErr := w.drain(cancelWrites, &working)
	ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	w.abandonOrphans(ctx)
	return cmp.Or(err, drainErr)
}

func (w *Worker) start() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running {
		return invalid("worker", "the worker runs already: create another one, or set its concurrency")
	}
	if err := cmp.Or(w.misuse, w.check()); err != nil {
		return err
	}
	if len(w.handlers) == 0 || len(w.handlers) > registry.MaxClaimKinds {
		return invalid("handlers", "a worker has handlers for 1 to %d kinds, and this one for %d: call Handle before Run", registry.MaxClaimKinds, len(w.handlers))
	}
	w.slots = make(chan struct{}, w.concurrency)
	w.running, w.drained = true, Drained{}
	return nil
}

func (w *Worker) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running = false
}

// claimWork asks for as many processes as there are free slots, and starts an
// attempt for each, until ctx ends.
func (w *Worker) claimWork(ctx, writeCtx context.Context, working *sync.WaitGroup, idle chan func()) error {
	failures, kinds := 0, slices.Sorted(maps.Keys(w.handlers))
	// Any other registry may watch the call that records the start, as that of package worktest does.
	_, isClient := w.registry.(*client.Client)
	var plainUntil time.Time // the cluster is too old to start a job with its claim
	for {
		free := w.takeSlots(ctx)
		if free == 0 {
			return nil
		}
		sent, request := w.clock(), w.claimRequest(free, kinds)
		request.Start = isClient && !time.Now().Before(plainUntil)
		claims, err := w.registry.ClaimNext(ctx, request)
		answered := w.clock()
		for i := range claims {
			run := w.newRun(&claims[i], answered)
			spawn(working, idle, func() {
				defer func() { <-w.slots }()
				w.runAttempt(ctx, writeCtx, run, sent)
			})
		}
		for range free - len(claims) {
			<-w.slots
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			failures = 0
		case request.Start && registry.CodeOf(err) == registry.CodeUnsupported:
			plainUntil = time.Now().Add(retry.UpgradeInterval)
		case retry.Permanent(err):
			return err
		default:
			failures++
			wait := retry.Delay(registry.AsError(err), failures)
			w.logger.Warn("asking for work failed", "failures", failures, "wait", wait, "error", err)
			retry.Sleep(ctx, wait)
		}
	}
}

// spawn gives an attempt to an idle goroutine, or to a new one. A new stack has to grow first,
// which takes longer than a short job.
func spawn(working *sync.WaitGroup, idle chan func(), attempt func()) {
	select {
	case idle <- attempt:
	default:
		working.Go(func() {
			for next := attempt; next != nil; next = <-idle {
				next()
			}
		})
	}
}

// claimRequest gives each request an incarnation of its own, so that each
// attempt at a process has another one.
func (w *Worker) claimRequest(limit int, kinds []string) registry.ClaimNextRequest {
	return registry.ClaimNextRequest{
		Owner: client.LocalOwner(w.id), TTLMs: uint64(w.leaseTTL.Milliseconds()), Limit: limit, Kinds: kinds,
		WaitMs: registry.MaxClaimWaitMs,
	}
}

// takeSlots waits for a free slot, and takes as many as one request can fill.
// It returns 0 once ctx has ended.
func (w *Worker) takeSlots(ctx context.Context) int {
	if ctx.Err() != nil {
		return 0
	}
	select {
	case w.slots <- struct{}{}:
	case <-ctx.Done():
		return 0
	}
	for taken := 1; ; taken++ {
		if taken == registry.MaxClaims {
			return taken
		}
		select {
		case w.slots <- struct{}{}:
		default:
			return taken
		}
	}
}

// Outcome is how an attempt ended, or what a sweep did with a process.
type Outcome string

// The outcomes.
const (
	OutcomeCompleted Outcome = "completed"
	OutcomeFailed    Outcome = "failed"
	OutcomeCancelled Outcome = "cancelled"
	OutcomeAbandoned Outcome = "abandoned"
	// OutcomeRetried: the attempt failed. The job is tried again, unless that was
	// the last attempt that it may have.
	OutcomeRetried Outcome = "retried"
	// OutcomeWaiting: the job waits without a worker, for example for a signal or a step's backoff.
	OutcomeWaiting Outcome = "waiting"
	// OutcomeReleased: the process was given back unfinished. The worker drained,
	// a sweep took it from a dead holder, or another owner has it.
	OutcomeReleased Outcome = "released"
	// OutcomeLost: the lease was lost, and nothing was written.
	OutcomeLost Outcome = "lost"
)

// Settled is the end of an attempt, or a process that a sweep changed.
type Settled struct {
	JobID, Kind string
	// Attempt counts from 1; 0 is a sweep.
	Attempt uint64
	Outcome Outcome
	// Took is the time from the answer of claim-next to the last write.
	Took time.Duration
}

func (w *Worker) report(s Settled, err error) {
	level, message := slog.LevelDebug, "an attempt has ended"
	switch s.Outcome {
	case OutcomeRetried, OutcomeFailed, OutcomeLost:
		level, message = slog.LevelWarn, "an attempt has failed"
	}
	if ctx := context.Background(); w.logger.Enabled(ctx, level) {
		w.logger.Log(ctx, level, message, "job", s.JobID, "kind", s.Kind, "attempt", s.Attempt, "outcome", s.Outcome, "took", s.Took, "error", err)
	}
	w.observe(s)
}
