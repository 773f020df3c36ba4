package client

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"

	"github.com/holdfast-registry/holdfast/internal/core/bootclock"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pipeline"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// The defaults of the options.
const (
	// DefaultRetryTimeout is how long a call is retried.
	DefaultRetryTimeout = 10 * time.Second
	// DefaultAttemptTimeout is how long one attempt of a call may take.
	DefaultAttemptTimeout = 5 * time.Second
)

// Client is a connection to a cluster. All methods are safe for concurrent use.
type Client struct {
	options options
	targets *targets
	// sessions is nil with WithoutSessions.
	sessions *sessionPool
	watches  *watchStream
	ends     endQueue
	// ctx ends with Close.
	ctx   context.Context
	close context.CancelFunc

	tierMu sync.Mutex
	tier   registry.DurabilityTier
}

var (
	_ registry.Registry = (*Client)(nil)
	_ registry.Admin    = (*Client)(nil)
	_ registry.Fences   = (*Client)(nil)
	_ registry.Queue    = (*Client)(nil)
	_ registry.Batches  = (*Client)(nil)
	_ registry.Sessions = (*Client)(nil)
	_ registry.Tokens   = (*Client)(nil)
	_ registry.Losses   = (*Client)(nil)
	_ registry.Pruning  = (*Client)(nil)
)

type options struct {
	retryTimeout   time.Duration
	attemptTimeout time.Duration
	logger         *slog.Logger
	// ownLogger: logger is that of WithLogger.
	ownLogger bool
	dial      []grpc.DialOption
	// pipeline: calls of a connection share a stream.
	pipeline   bool
	noSessions bool
	cluster    string
	tls        *TLSFiles
	token      *tokenSource
	transport  credentials.TransportCredentials
	// bootClock measures how long a lease is trusted.
	bootClock func() time.Duration
	// streamSilence is how long a stream may be silent before it counts as dead.
	streamSilence time.Duration
}

// Option changes how a Client behaves.
type Option func(*options)

// WithRetryTimeout sets how long a call is retried after its beginning. The
// last attempt is not cut off, so a call may take one attempt timeout longer.
// With 0 every call is sent once. The default is DefaultRetryTimeout.
func WithRetryTimeout(timeout time.Duration) Option {
	return func(o *options) { o.retryTimeout = timeout }
}

// WithAttemptTimeout bounds each attempt of a call, so that a node that never
// answers leaves time for another one. PruneTerminalProcesses and the changing
// methods of registry.Admin have no such bound, because they may take long:
// only their context ends them. The default is DefaultAttemptTimeout.
func WithAttemptTimeout(timeout time.Duration) Option {
	return func(o *options) { o.attemptTimeout = timeout }
}

// WithoutSessions makes the client send writes without a session. A write whose
// answer is lost then ends with OutcomeUnknown instead of being retried. A
// program that makes a single call saves the opening of a session.
func WithoutSessions() Option {
	return func(o *options) { o.noSessions = true }
}

// WithCluster sets the id of the client's cluster, as `holdfast cluster status`
// shows it. Nodes of other clusters then refuse its calls. Without it the
// client stays with the first cluster that answers, until the program is
// restarted.
func WithCluster(id string) Option {
	return func(o *options) { o.cluster = id }
}

// WithLogger makes the client log its retries at debug level. By default it
// logs only the warning of Dial, to slog.Default. With nil it logs nothing.
func WithLogger(logger *slog.Logger) Option {
	return func(o *options) { o.logger, o.ownLogger = cmp.Or(logger, slog.New(slog.DiscardHandler)), true }
}

// WithDialOptions adds gRPC options to every connection. Interceptors and stats handlers see
// each call. For that calls do not share a stream any more, which takes more processor time.
// Do not add retry policies: gRPC would repeat writes that may have happened.
func WithDialOptions(dial ...grpc.DialOption) Option {
	return func(o *options) { o.dial = append(o.dial, dial...) }
}

// Dial returns a client of the cluster whose nodes are at these addresses
// (host:port). One address is enough; with more the client continues when a node
// is down. Empty addresses, and blanks around others, are ignored. Without
// addresses the client takes those of HOLDFAST_ADDRS, else DefaultAddrs, and
// WithEnvironment applies. The first client of a program that falls back to
// DefaultAddrs logs a warning: see WithLogger.
//
// Dial does not wait for a connection: if nobody listens, the first call fails.
// Errors: InvalidArgument.
func Dial(addrs []string, opts ...Option) (*Client, error) {
	o := options{
		retryTimeout:   DefaultRetryTimeout,
		attemptTimeout: DefaultAttemptTimeout,
		logger:         slog.New(slog.DiscardHandler),
		bootClock:      bootclock.Now,
		streamSilence:  defaultSilence,
	}
	fallsBack := false
	if len(addrs) == 0 {
		named := os.Getenv("HOLDFAST_ADDRS")
		addrs, fallsBack = strings.Split(cmp.Or(named, devAddrs), ","), named == ""
		opts = append([]Option{WithEnvironment()}, opts...)
	}
	if err := rules.ValidateAllPresent("opts", opts); err != nil {
		return nil, err
	}
	for _, opt := range opts {
		opt(&o)
	}
	if err := rules.ValidateAllPresent("dial", o.dial); err != nil {
		return nil, err
	}
	if o.attemptTimeout <= 0 {
		return nil, invalid("attempt_timeout", "the attempt timeout is %s and must be positive", o.attemptTimeout)
	}
	who, err := o.credentials()
	if err != nil {
		return nil, err
	}
	o.pipeline = len(o.dial) == 0
	targets := newTargets(o.connect)
	o.dial = append(append(who, grpc.WithPerRPCCredentials(targets)), o.dial...)
	if addrs = rules.Members(addrs); len(addrs) == 0 {
		targets.close()
		return nil, invalid("addrs", "the list of addresses names no node, for example %s", DefaultAddrs)
	}
	for _, written := range addrs {
		addr, err := rules.Address(written)
		if err != nil {
			targets.close()
			return nil, invalid("addrs", "%v", err)
		}
		if err := targets.addGiven(addr); err != nil {
			targets.close()
			return nil, invalid("addrs", "%q cannot be dialed: %v", addr, err)
		}
	}
	if fallsBack {
		devWarning.Do(o.warnOfDev)
	}
	targets.cluster = o.cluster
	c := &Client{options: o, targets: targets}
	if !o.noSessions {
		c.sessions = &sessionPool{open: c.OpenSession}
	}
	c.watches = newWatchStream(c)
	c.ctx, c.close = context.WithCancel(context.Background())
	return c, nil
}

var (
	// devAddrs is a variable so that tests can put nodes of their own in the place of dev.
	// Those of the examples do so by its name, with -ldflags.
	devAddrs   = DefaultAddrs
	devWarning sync.Once
)

// warnOfDev does not keep to the silent default logger: who forgot the variable has
// not asked for a log either.
func (o *options) warnOfDev() {
	logger := slog.Default()
	if o.ownLogger {
		logger = o.logger
	}
	logger.Warn("HOLDFAST_ADDRS is not set: using the addresses of `holdfast dev`", "addrs", devAddrs)
}

func invalid(field, format string, args ...any) error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, format, args...)
}

// Close closes the sessions of the client, which takes a second at most, and
// all connections. Calls under way fail: a write that was sent, with
// OutcomeUnknown. Later calls fail with NoLeader.
func (c *Client) Close() error {
	if c.sessions != nil {
		c.sessions.close(c.CloseSession)
	}
	c.watches.close(c.close)
	c.targets.close()
	return nil
}

// Context ends with Close.
func (c *Client) Context() context.Context { return c.ctx }

// connect makes a connection. The user's options come last, so they win.
func (o *options) connect(addr string) (*grpc.ClientConn, error) {
	dial := []grpc.DialOption{
		grpc.WithTransportCredentials(explained{o.transport, addr, o.tls != nil}),
		grpc.WithConnectParams(grpc.ConnectParams{
			// A node that comes back is found within a second.
			Backoff: backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			// Half an attempt: if nobody answers at the address, the
			// connection fails before the attempt does, and it is certain
			// that nothing was sent.
			MinConnectTimeout: o.attemptTimeout / 2,
		}),
		// Only this package decides what is retried.
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		grpc.WithInitialWindowSize(wire.StreamWindow),
		grpc.WithInitialConnWindowSize(wire.ConnWindow),
		grpc.WithDefaultCallOptions(
			grpc.MaxCallRecvMsgSize(wire.MaxMessageBytes),
			grpc.MaxCallSendMsgSize(wire.MaxMessageBytes),
		),
	}
	if o.pipeline {
		dial = append(dial, pipeline.Option())
	}
	conn, err := grpc.NewClient("dns:///"+addr, append(dial, o.dial...)...)
	if err != nil && o.token != nil && o.tls == nil {
		err = errors.New("a token is sent over TLS only: give the certificate of the cluster's CA too")
	}
	return conn, err
}
