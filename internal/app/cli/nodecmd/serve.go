// Package nodecmd has the commands that run, configure and probe a node: serve, dev, config and health.
package nodecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/profiles"
	"github.com/holdfast-registry/holdfast/internal/app/tracing"
	"github.com/holdfast-registry/holdfast/internal/core/oserror"
)

type group struct {
	term    *ui.Terminal
	conn    *remote.Connector
	env     *cmdline.Environment
	start   Starter
	version string
}

// closeTimeout bounds a graceful shutdown. Service managers kill a process that takes much longer.
const closeTimeout = 15 * time.Second

// traceFlushTimeout is short, so that an unreachable trace collector does not delay shutdown.
const traceFlushTimeout = time.Second

func Serve(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment, start Starter, version string) *cobra.Command {
	g := &group{term, conn, env, start, version}
	cmd := &cobra.Command{
		Use:   "serve --id ID --data-dir DIR --addr HOST:PORT {--peers ID=HOST:PORT,... | --join}",
		Short: "Run one node of a cluster",
		Long: `Runs one node. SIGTERM or SIGINT starts a graceful shutdown: the node transfers
leadership, finishes in-flight calls and rejects new ones.

To bootstrap a cluster, start all of its nodes with the same --peers. A node's entry
there is the address that peers and clients dial; --addr is the address it listens on.
A node started with --join waits for "holdfast cluster add" to add it to an existing
cluster. A data directory is bound to its node ID: a node that has lost its data must
rejoin under a new ID.

Each setting can be a flag, an environment variable, or a key of the same name in the
YAML file given by --config, in that order of precedence. "holdfast config show" takes
the same flags and prints the effective configuration.

Without TLS (--tls-ca, --tls-cert and --tls-key; see "holdfast cert") a node listens
only on loopback addresses, unless --insecure declares the network trusted.

Exit codes 2 (invalid setting) and 5 (removed from the cluster, or a rolled-back data
directory) need an operator. Restart the node after exit code 1 (for example a full
disk, or a file that does not exist yet) and after SIGABRT, which indicates a bug.`,
		Example: `  holdfast serve --id n1 --data-dir /var/lib/holdfast/n1 --addr 127.0.0.1:7501 --http-addr 127.0.0.1:8501 \
    --peers n1=127.0.0.1:7501,n2=127.0.0.1:7502,n3=127.0.0.1:7503
  holdfast serve --id n4 --data-dir /var/lib/holdfast/n4 --addr 127.0.0.1:7504 --join
  holdfast serve --config /etc/holdfast/n1.yaml --log-format json`,
		Args: cobra.NoArgs,
	}
	settings := g.bindSettings(cmd)
	breakKit := cmd.Flags().String("break-kit", "", "report each call to the `URL` of holdfast break, which may set the clock")
	cmd.Flag("break-kit").Hidden = true
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		nodeConfig, err := g.nodeConfig(settings)
		if err != nil {
			return err
		}
		nodeConfig.Settings, nodeConfig.BreakKit = g.env.Sources.Effective(cmd.Flags()), *breakKit
		return g.serve(cmd.Context(), nodeConfig)
	}
	return cmd
}

// serve runs one node until ctx is canceled or the node fails.
func (g *group) serve(ctx context.Context, config node.Config) error {
	config.Log = g.term.Log(slog.LevelInfo)
	log := config.Log.Logger()
	if traces := tracing.Open(ctx, config.ID, config.Version, log); traces != nil {
		config.Tracing = traces
		defer func() {
			last, cancel := context.WithTimeout(context.WithoutCancel(ctx), traceFlushTimeout)
			defer cancel()
			if err := traces.Shutdown(last); err != nil {
				log.Warn("failed to flush traces", "error", err)
			}
		}()
	}
	for {
		err := g.serveOnce(ctx, config, log)
		if !errors.Is(err, cluster.ErrDisplaced) {
			return err
		}
		log.Warn("restarting node", "node", config.ID)
	}
}

// serveOnce returns cluster.ErrDisplaced if the node should be restarted in place.
func (g *group) serveOnce(ctx context.Context, config node.Config, log *slog.Logger) error {
	fatal := make(chan error, 1)
	config.Fatal = func(err error) { fatal <- err }
	n, err := g.start(ctx, config)
	switch {
	case err != nil && ctx.Err() != nil:
		// Canceled during startup.
		return nil
	case needsOperator(err):
		log.Error("node failed", "node", config.ID, "error", err)
		return cmdline.ExitStatus(cmdline.ExitRemoved)
	case err != nil:
		return startError(config.Addr, config.HTTPAddr, err)
	}
	log.Info("node started", "node", config.ID, "addr", n.Addr(), "http_addr", n.HTTPAddr())

	var failure error
	select {
	case failure = <-fatal:
		if needsOperator(failure) || errors.Is(failure, cluster.ErrDisplaced) {
			break // its message says what to do
		}
		log.Error("node failed", "node", config.ID, "error", failure,
			"next", "acknowledged writes are safe while a quorum is running; fix the cause, then restart this node with the same command and data directory")
	case <-ctx.Done():
		log.Info("shutting down", "node", config.ID)
	}
	closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	if errors.Is(failure, cluster.ErrDisplaced) {
		// The restart opens the same data directory.
		return cmp.Or(n.CloseAndWait(closeCtx), failure)
	}
	if err := n.Close(closeCtx); err != nil && failure == nil {
		return err
	}
	switch {
	case needsOperator(failure):
		return cmdline.ExitStatus(cmdline.ExitRemoved)
	case failure != nil:
		return cmdline.ExitStatus(cmdline.ExitError) // it has been logged
	}
	log.Info("node stopped", "node", config.ID)
	return nil
}

// needsOperator reports whether the node must not be restarted with its current data directory.
func needsOperator(failure error) bool {
	return errors.Is(failure, cluster.ErrRemoved) || errors.Is(failure, cluster.ErrOldCopy)
}

// startError names the address if it is already in use.
func startError(addr, httpAddr string, err error) error {
	if !oserror.Is(err, syscall.EADDRINUSE) {
		return err
	}
	taken := addr
	if httpAddr != "" {
		taken += " or " + httpAddr
	}
	return fmt.Errorf("%s is in use by another process; is this node already running? %w", taken, err)
}

// RunningNode is the part of a node that dev and serve use.
type RunningNode interface {
	AwaitLeader(ctx context.Context) error
	Addr() string
	HTTPAddr() string
	Close(ctx context.Context) error
	CloseAndWait(ctx context.Context) error
}

// A Starter starts a node. Tests substitute their own.
type Starter func(ctx context.Context, config node.Config) (RunningNode, error)

func Config(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment, start Starter, version string) *cobra.Command {
	g := &group{term, conn, env, start, version}
	return cmdline.Noun("config", "Inspect and validate the configuration of a node",
		"A node is configured by flags, environment variables and a YAML file.",
		"  holdfast config show --config holdfast.yaml",
		g.configShow())
}

func (g *group) configShow() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Show the effective configuration and the source of each setting",
		Long: `Takes the same flags as serve, and shows the value of every setting with its source.
In order of precedence, the sources are a flag, an environment variable, the --config
file and the default. It rejects whatever serve would reject, so it also validates a
configuration file.`,
		Example: `  holdfast config show --config holdfast.yaml
  holdfast config show --config holdfast.yaml --heartbeat-timeout 500ms --output json`,
		Args: cobra.NoArgs,
	}
	settings := g.bindSettings(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if _, err := g.nodeConfig(settings); err != nil {
			return err
		}
		list := g.env.Sources.Effective(cmd.Flags())
		return g.term.Emit(list, func(t *ui.Table) {
			t.Row("SETTING", "VALUE", "SOURCE")
			for _, s := range list.Settings {
				t.Row(s.Name, fmt.Sprint(s.Value), strings.TrimSpace(s.Source+" "+s.From))
			}
		})
	}
	return cmd
}

// bindSettings adds the settings of a node to the flags of cmd.
func (g *group) bindSettings(cmd *cobra.Command) *config.Settings {
	settings := config.Bind(cmd.Flags(), &g.conn.TLS)
	cmdline.Require(cmd, "id", "data-dir", "addr")
	cmd.PreRun = func(cmd *cobra.Command, _ []string) {
		for _, warning := range settings.Warnings() {
			g.term.WarnOfSetting(cmd, g.env.Sources.Locate(warning.Err))
		}
	}
	return settings
}

// nodeConfig validates the settings and returns the configuration to start a node with.
func (g *group) nodeConfig(settings *config.Settings) (node.Config, error) {
	resolved, err := settings.Resolve()
	if err != nil {
		return node.Config{}, g.env.Blame(err)
	}
	resolved.Version = g.version
	if settings.Pprof() {
		resolved.Profiles = profiles.Handler()
	}
	return resolved, nil
}
