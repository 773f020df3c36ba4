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

// The defaults of a worker's options.
const (
	DefaultConcurrency   = 10
	DefaultLeaseTTL      = 30 * time.Second
	DefaultSweepInterval = 10 * time.Second
	DefaultDrainTimeout  = 10 * time.Second
)

// defaultStopTimeout and the drain timeout together stay below the 30 s that
// most supervisors wait.
const defaultStopTimeout = 10 * time.Second

// minLeaseTTL leaves time for a renewal.
const minLeaseTTL = 10 * time.Millisecond

// WorkerOption changes how a Worker behaves.
type WorkerOption func(*workerOptions)

type workerOptions struct {
	id            string
	concurrency   int
	leaseTTL      time.Duration
	sweepInterval time.Duration
	drainTimeout  time.Duration
	logger        *slog.Logger
	observe       func(Settled)
	middleware    []Middleware

	// clock measures how long leases are trusted. The worker ends with lifetime.
	clock    func() time.Duration
	lifetime context.Context
	// stopTimeout is how long a drain waits for handlers after it has cancelled
	// their contexts.
	stopTimeout time.Duration
	// kit is the URL of the `holdfast break` that has started this program, or empty.
	kit string
	// dryRun is set by worktest.Replay.
	dryRun journal.DryRun
}

// WithWorkerID sets the owner id of the worker's leases. Workers may share an
// id, because each attempt has its own incarnation. The default is the host's
// name, a colon and the pid.
func WithWorkerID(id string) WorkerOption { return func(o *workerOptions) { o.id = id } }

// WithConcurrency sets how many handlers run at a time, at least 1. The default
// is DefaultConcurrency.
func WithConcurrency(n int) WorkerOption { return func(o *workerOptions) { o.concurrency = n } }

// WithLeaseTTL sets the ttl of the worker's leases. It is how long others wait
// for the work of a host that is gone, and how long an outage of the cluster
// may last without stopping the work. The default is DefaultLeaseTTL.
func WithLeaseTTL(ttl time.Duration) WorkerOption { return func(o *workerOptions) { o.leaseTTL = ttl } }

// WithSweepInterval sets how often the worker looks for processes that others
// left behind. The real interval varies at random between half and one and a
// half times this. The default is DefaultSweepInterval.
func WithSweepInterval(interval time.Duration) WorkerOption {
	return func(o *workerOptions) { o.sweepInterval = interval }
}

// WithDrainTimeout sets how long handlers may finish their work when the worker
// stops, before their contexts are cancelled. 0 cancels them at once. The
// default is DefaultDrainTimeout.
func WithDrainTimeout(timeout time.Duration) WorkerOption {
	return func(o *workerOptions) { o.drainTimeout = timeout }
}

// WithLogger sets where the worker logs. It warns of attempts that failed and
// of a cluster that does not answer, and tells of all other attempts at debug
// level. The default is slog.Default, also for nil.
func WithLogger(logger *slog.Logger) WorkerOption {
	return func(o *workerOptions) { o.logger = cmp.Or(logger, slog.Default()) }
}

// WithObserver calls a function with each outcome, for metrics. Several
// goroutines call it at the same time, and it must not block.
func WithObserver(observe func(Settled)) WorkerOption {
	return func(o *workerOptions) { o.observe = observe }
}

// Middleware runs around each call of a handler, for example in a span of a
// trace. It calls next once, with its own context or one made of it, and returns
// its error or another one. A panic of the handler passes through it. An attempt
// may call the handler again after it has returned [ErrWaiting].
type Middleware func(ctx context.Context, run *Run, next func(context.Context) error) error

// WithMiddleware adds middleware. The first one is the outermost.
func WithMiddleware(middleware ...Middleware) WorkerOption {
	return func(o *workerOptions) { o.middleware = append(o.middleware, middleware...) }
}

func newWorkerOptions(r Registry, opts []WorkerOption) workerOptions {
	o := workerOptions{
		id: hostAndPID(), concurrency: DefaultConcurrency, leaseTTL: DefaultLeaseTTL,
		sweepInterval: DefaultSweepInterval, drainTimeout: DefaultDrainTimeout, logger: slog.Default(), observe: func(Settled) {},
		clock: client.Clock(r), lifetime: context.Background(), stopTimeout: defaultStopTimeout,
	}
	if c, ok := r.(*client.Client); ok {
		o.lifetime = c.Context()
	}
	o.kit = os.Getenv(probe.Variable)
	o.dryRun, _ = r.(journal.DryRun)
	for _, opt := range opts {
		opt(&o)
	}
	return o
}

func (o *workerOptions) check() error {
	err := cmp.Or(rules.ValidateID("worker_id", o.id), rules.ValidatePresent("observe", o.observe), rules.ValidateAllPresent("middleware", o.middleware))
	if err != nil {
		return err
	}
	switch {
	case o.concurrency < 1:
		return invalid("concurrency", "the concurrency is %d and must be at least 1", o.concurrency)
	case o.leaseTTL < minLeaseTTL || o.leaseTTL > registry.MaxLeaseTTLMs*time.Millisecond:
		return invalid("ttl", "the ttl of a worker's leases is %v, and may be from %v to %v", o.leaseTTL, minLeaseTTL, registry.MaxLeaseTTLMs*time.Millisecond)
	case o.sweepInterval < time.Millisecond:
		return invalid("sweep_interval", "the sweep interval is %v and at least 1ms", o.sweepInterval)
	case o.drainTimeout < 0:
		return invalid("drain_timeout", "the drain timeout is %v and must not be negative", o.drainTimeout)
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
