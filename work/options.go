package work

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/probe"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Defaults for [WithConcurrency], [WithLeaseTTL], [WithSweepInterval] and [WithDrainTimeout].
const (
	DefaultConcurrency   = 10
	DefaultLeaseTTL      = 30 * time.Second
	DefaultSweepInterval = 10 * time.Second
	DefaultDrainTimeout  = 10 * time.Second
)

// defaultJournalCacheBytes holds a chat of several thousand turns, or thousands of short journals.
const defaultJournalCacheBytes = 64 << 20

// defaultStopTimeout plus the default drain timeout stays below the 30 s grace period of most
// process supervisors.
const defaultStopTimeout = 10 * time.Second

// minLeaseTTL leaves time for a renewal.
const minLeaseTTL = 10 * time.Millisecond

// WorkerOption configures a [Worker]. An invalid value is reported by [Worker.Run].
type WorkerOption func(*workerOptions)

type workerOptions struct {
	id            string
	concurrency   int
	maxHung       *int
	noPrefetch    bool
	noTracebacks  bool
	leaseTTL      time.Duration
	sweepInterval time.Duration
	drainTimeout  time.Duration
	logger        *slog.Logger
	observe       func(Settled)
	middleware    []Middleware
	// journalCacheBytes is the limit of the journal cache.
	journalCacheBytes int

	// clock measures how long leases are trusted. The worker stops when lifetime is canceled.
	clock    func() time.Duration
	lifetime context.Context
	// stopTimeout is how long a handler has to return, in a drain or when its attempt is over.
	stopTimeout time.Duration
	// chaosURL is the URL of the `holdfast break` that started this worker, or empty.
	chaosURL string
	// dryRun is set by worktest.Replay.
	dryRun journal.DryRun
}

// WithWorkerID sets the owner ID of the worker's leases. Workers may share an ID, because each
// attempt has its own incarnation. The default is "hostname:pid".
func WithWorkerID(id string) WorkerOption { return func(o *workerOptions) { o.id = id } }

// WithConcurrency sets the maximum number of handlers that run at once. It must be at least 1. The
// default is [DefaultConcurrency]. A handler that is hung, or blocked by a full cluster or an unavailable
// value store, may give its slot to another job; use [WithMaxHung] with 0 for a strict limit. With a
// concurrency of 1, such a handler keeps its slot unless WithMaxHung allows otherwise.
func WithConcurrency(n int) WorkerOption { return func(o *workerOptions) { o.concurrency = n } }

// WithMaxHung sets how many hung handlers may give their slots to other jobs. A handler is hung if it has
// not returned 10 s after its lease was lost, for example by [AttemptTimeout], or another client finished
// its job. Further ones keep their slots. The default is the concurrency, or 0 for a concurrency of 1.
// With 0, the concurrency is never exceeded: a handler that is blocked by a full cluster or an unavailable
// value store keeps its slot too, even from the jobs that would free room.
func WithMaxHung(n int) WorkerOption { return func(o *workerOptions) { o.maxHung = &n } }

// WithoutPrefetch makes the worker hold no more jobs than its concurrency. By default, a worker with
// a backlog of short jobs claims some before it has slots for them, and starts the next job while the
// result of the last is being stored. A job that gets no slot within 100 ms is released. This is
// several times faster, but a crash then counts as a failed attempt for up to 400 more jobs. A worker
// with a concurrency of 1 never prefetches.
//
// With this option, jobs that are blocked by a full cluster or an unavailable value store can take every slot.
func WithoutPrefetch() WorkerOption { return func(o *workerOptions) { o.noPrefetch = true } }

// WithJournalCache sets how many bytes of memory the worker uses for the journals of recent jobs and the
// results of their children. When such a job resumes in this worker, only its new events are read. The
// least recently used journals are evicted, and one that exceeds the limit is read in full each time.
// The workflows with [KeepInMemory] share that memory. The default is 64 MiB, and 0 disables the cache.
func WithJournalCache(maxBytes int) WorkerOption {
	return func(o *workerOptions) { o.journalCacheBytes = maxBytes }
}

// WithLeaseTTL sets the TTL of the worker's leases, which it renews in the background as a
// heartbeat. The TTL is how long the jobs of a failed host wait before another worker takes them
// over, and also the longest cluster outage that running handlers can survive. It must be at least
// 10 ms. The default is [DefaultLeaseTTL].
func WithLeaseTTL(ttl time.Duration) WorkerOption { return func(o *workerOptions) { o.leaseTTL = ttl } }

// WithSweepInterval sets how often the worker scans for jobs orphaned by other workers. Each
// interval is jittered to between 0.5 and 1.5 times this value. The default is
// [DefaultSweepInterval].
func WithSweepInterval(interval time.Duration) WorkerOption {
	return func(o *workerOptions) { o.sweepInterval = interval }
}

// WithDrainTimeout sets the grace period of a graceful shutdown: how long running handlers have to
// finish before their contexts are canceled. 0 cancels them immediately. The default is
// [DefaultDrainTimeout].
func WithDrainTimeout(timeout time.Duration) WorkerOption {
	return func(o *workerOptions) { o.drainTimeout = timeout }
}

// WithLogger sets the worker's logger. Failed attempts and an unreachable cluster are logged as
// warnings, and all other attempts at debug level. The default, also used for nil, is
// [slog.Default].
func WithLogger(logger *slog.Logger) WorkerOption {
	return func(o *workerOptions) { o.logger = cmp.Or(logger, slog.Default()) }
}

// WithObserver sets a function that is called with the outcome of every attempt, and of every job
// that a sweep recovers, for example to export metrics. It is called concurrently and must not
// block.
func WithObserver(observe func(Settled)) WorkerOption {
	return func(o *workerOptions) { o.observe = observe }
}

// Middleware wraps each call of a handler, for example to add a logger to its context. It must call
// next once, with ctx or a context derived from it, and may return next's error or a different one. A
// panic in the handler propagates through it. One attempt may call the handler again after it has
// returned [ErrWaiting]. To observe a whole attempt and its outcome, use [Hooks].
//
// For a workflow, it is called once per attempt, and can make no durable calls. It sees ErrWaiting,
// [ErrCancelRequested] and [ErrContinueAsNew], but cannot replace them. A panic reaches it as an error.
type Middleware func(ctx context.Context, run *Run, next func(context.Context) error) error

// WithMiddleware adds [Middleware] to every handler of the worker. The first is the outermost.
func WithMiddleware(middleware ...Middleware) WorkerOption {
	return func(o *workerOptions) { o.middleware = append(o.middleware, middleware...) }
}

func newWorkerOptions(r Registry, opts []WorkerOption) workerOptions {
	o := workerOptions{
		id: hostAndPID(), concurrency: DefaultConcurrency, leaseTTL: DefaultLeaseTTL,
		sweepInterval: DefaultSweepInterval, drainTimeout: DefaultDrainTimeout, logger: slog.Default(), observe: func(Settled) {},
		clock: client.Clock(r), lifetime: context.Background(), stopTimeout: defaultStopTimeout, journalCacheBytes: defaultJournalCacheBytes,
	}
	if c, ok := r.(*client.Client); ok {
		o.lifetime = c.Context()
	}
	o.chaosURL = os.Getenv(probe.Variable)
	o.dryRun, _ = r.(journal.DryRun)
	for _, opt := range opts {
		opt(&o)
	}
	o.logEnvironment()
	return o
}

func (o *workerOptions) check() error {
	err := cmp.Or(rules.ValidateID("worker_id", o.id), rules.ValidatePresent("observe", o.observe), rules.ValidateAllPresent("middleware", o.middleware))
	if err != nil {
		return err
	}
	switch {
	case o.concurrency < 1:
		return invalid("concurrency", "concurrency must be at least 1, got %d", o.concurrency)
	case o.maxHung != nil && *o.maxHung < 0:
		return invalid("max_hung", "the limit of hung handlers must not be negative, got %d", *o.maxHung)
	case o.leaseTTL < minLeaseTTL || o.leaseTTL > registry.MaxLeaseTTLMs*time.Millisecond:
		return invalid("ttl", "lease TTL %v is out of range: must be between %v and %v", o.leaseTTL, minLeaseTTL, registry.MaxLeaseTTLMs*time.Millisecond)
	case o.sweepInterval < time.Millisecond:
		return invalid("sweep_interval", "sweep interval must be at least 1ms, got %v", o.sweepInterval)
	case o.drainTimeout < 0:
		return invalid("drain_timeout", "drain timeout must not be negative, got %v", o.drainTimeout)
	case o.journalCacheBytes < 0:
		return invalid("journal_cache", "the size of the journal cache must not be negative, got %d: 0 disables it", o.journalCacheBytes)
	}
	return nil
}

func invalid(field, format string, args ...any) error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, format, args...)
}

func hostAndPID() string {
	host, err := os.Hostname()
	if err != nil || host == "" {
		host = "worker"
	}
	return fmt.Sprintf("%s:%d", host, os.Getpid())
}

// Checkable lets `holdfast job check` replay the kind's unfinished jobs with this handler. No step's
// function runs in a check. The code outside of steps does, with real inputs, and so do deferred calls
// and [Middleware]. Use it only if that code changes nothing. A workflow is always checkable.
func Checkable() HandlerOption { return func(o *handlerOptions) { o.checkable = true } }
