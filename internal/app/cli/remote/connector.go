// Package remote connects commands to the cluster, and gives them its timeouts and its notices about
// a cluster that does not respond.
package remote

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// DefaultAddrs are the default addresses of "holdfast dev".
var DefaultAddrs = strings.Split(client.DefaultAddrs, ",")

// Server is the cluster API that the commands use.
type Server interface {
	registry.Registry
	registry.Admin
	registry.Fences
	registry.Queue
	registry.Locks
	registry.Tokens
	registry.People
	registry.Losses
	registry.Standbys
	registry.Pruning
	registry.Schedules
	registry.Limits
	registry.LimitPreviews
	registry.Permits
	registry.Conversations
	registry.Questions
	registry.Lives
	registry.FailureHandlers
	registry.Bulks
	registry.Diagnostics
	registry.Streams
	registry.Values
	registry.Archiving
	registry.Outboxes
	registry.Workers
	Close() error
}

// A Dialer opens a client. Tests substitute an in-memory registry for [Dial].
type Dialer func(addrs []string, timeout time.Duration, options ...client.Option) (Server, error)

// Connector opens clients of the cluster that the global flags describe.
type Connector struct {
	Addrs     []string
	ClusterID string
	TLS       certs.Files
	TokenFile string
	Timeout   time.Duration
	// FallsBack is true until the user has been warned that Addrs defaults to the dev cluster.
	FallsBack bool
	// HasArchive is set if a job was not found in a cluster that has an archive.
	HasArchive bool

	term *ui.Terminal
	env  *cmdline.Environment
	dial Dialer
}

// NewConnector returns a connector whose flags are not set yet.
func NewConnector(term *ui.Terminal, env *cmdline.Environment, dial Dialer) *Connector {
	return &Connector{term: term, env: env, dial: dial}
}

// Dial opens a client that stops retrying once the command's timeout has expired.
func Dial(addrs []string, timeout time.Duration, options ...client.Option) (Server, error) {
	return client.Dial(addrs, append([]client.Option{client.WithRetryTimeout(timeout)}, options...)...)
}

// Dial opens a client with the expected cluster ID and the caller's credentials.
func (c *Connector) Dial(addrs []string, timeout time.Duration, options ...client.Option) (Server, error) {
	options = append(options, client.WithCluster(c.ClusterID))
	if c.TLS != (certs.Files{}) {
		options = append(options, client.WithTLS(client.TLSFiles(c.TLS)))
	}
	// There is no flag for the token itself, because other users can read a process's arguments.
	if token, _ := c.env.Lookup("HOLDFAST_TOKEN"); c.TokenFile != "" {
		options = append(options, client.WithTokenFile(c.TokenFile))
	} else if token != "" {
		options = append(options, client.WithToken(token))
	}
	return c.dial(addrs, timeout, options...)
}

// WithClient calls body with a client of the cluster, which it then closes.
func (c *Connector) WithClient(body func(s Server) error, options ...client.Option) error {
	if c.FallsBack {
		c.FallsBack = false
		c.term.Notice("HOLDFAST_ADDRS is not set: using the addresses of `holdfast dev` (%s)", strings.Join(c.Addrs, ","))
	}
	s, err := c.Dial(c.Addrs, c.Timeout, options...)
	if err != nil {
		return fmt.Errorf("open client: %w", err)
	}
	defer func() { _ = s.Close() }()
	return body(s)
}

// WithAnyCluster is like [Connector.WithClient] for a service. Unless a cluster ID is expected, it
// calls body again if another cluster appears at the addresses, as after a restore. body finds out
// whether its database belongs to that one.
func (c *Connector) WithAnyCluster(ctx context.Context, logger *slog.Logger, body func(s Server) error) error {
	for {
		err := c.WithClient(body)
		if registry.CodeOf(err) != registry.CodeOtherCluster || c.ClusterID != "" {
			return err
		}
		logger.Warn("the cluster ID has changed; connecting again", "error", err)
		if !retry.Sleep(ctx, time.Second) {
			return nil
		}
	}
}

// Probe returns the cluster status from the node at addr, or an error if it does not respond. A failed
// attempt is retried only for [AnswerWithin].
func (c *Connector) Probe(ctx context.Context, addr string) (registry.ClusterStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, statusWithin)
	defer cancel()
	s, err := c.Dial([]string{addr}, AnswerWithin, client.WithoutSessions())
	if err != nil {
		return registry.ClusterStatus{}, err
	}
	defer func() { _ = s.Close() }()
	return s.ClusterStatus(ctx)
}

// LeaseEnv returns the environment variables that pass the lease and the cluster to the command.
func (c *Connector) LeaseEnv(lease registry.ProcessLease) []string {
	return []string{
		"HOLDFAST_ADDRS=" + strings.Join(c.Addrs, ","),
		"HOLDFAST_TLS_CA=" + c.TLS.CA,
		"HOLDFAST_TLS_CERT=" + c.TLS.Cert,
		"HOLDFAST_TLS_KEY=" + c.TLS.Key,
		"HOLDFAST_TOKEN_FILE=" + c.TokenFile,
		"HOLDFAST_PROCESS_ID=" + lease.ProcessID,
		"HOLDFAST_FENCING_TOKEN=" + ui.Number(lease.FencingToken),
		"HOLDFAST_LEASE_TOKEN=" + lease.LeaseToken,
	}
}
