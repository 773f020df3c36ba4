package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/tracing"
)

// closeTimeout bounds a clean stop. Supervisors kill a program that takes much
// longer.
const closeTimeout = 15 * time.Second

// lastTracesWithin is short: a collector that is away must not hold up a stop.
const lastTracesWithin = time.Second

func (a *app) serveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve --id ID --data-dir DIR --addr HOST:PORT {--peers ID=HOST:PORT,... | --join}",
		Short: "Run one node of a cluster",
		Long: `Runs one node until SIGTERM or SIGINT, which end it gracefully: it hands its
leadership over, answers the calls under way and refuses new ones. All nodes of a
new cluster are started with the same --peers; a node's own entry there is the
address that the others and the clients use, while --addr is what it binds. A node
with --join waits until "holdfast cluster add" lets it into a running cluster.

Every setting can be a flag, a variable, or a key of the same name in a YAML file
(--config); a flag wins over a variable, and that over the file. "holdfast config
show" takes the same flags and shows what comes of them.

Exit code 2 says that a setting is wrong, and 5 that this node was removed from its
cluster or has an old copy of its data: then somebody has to do something. After 1, as
of a disk that is full or a file that is not there yet, start the node again. After a
fault of the program itself it ends by the signal SIGABRT: start it again too.

A data folder belongs to its id: a node that lost it comes back under a new id.

Without certificates (--tls-ca, --tls-cert, --tls-key; "holdfast cert" makes them) a
node binds loopback addresses only, unless --insecure says that the network itself is
trusted.`,
		Example: `  holdfast serve --id n1 --data-dir /var/lib/holdfast/n1 --addr 127.0.0.1:7501 --http-addr 127.0.0.1:8501 \
    --peers n1=127.0.0.1:7501,n2=127.0.0.1:7502,n3=127.0.0.1:7503
  holdfast serve --id n4 --data-dir /var/lib/holdfast/n4 --addr 127.0.0.1:7504 --join
  holdfast serve --config /etc/holdfast/n1.yaml --log-format json`,
		Args: cobra.NoArgs,
	}
	settings := a.bindSettings(cmd)
	breakKit := cmd.Flags().String("break-kit", "", "report each call to the `URL` of holdfast break, which may set the clock")
	cmd.Flag("break-kit").Hidden = true
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		nodeConfig, err := a.nodeConfig(settings)
		if err != nil {
			return err
		}
		a.begun = true
		// Otherwise Go ends a program that panics with 2, as if a setting were wrong, and
		// nobody starts the node again.
		debug.SetTraceback("crash")
		nodeConfig.Settings, nodeConfig.BreakKit = config.Sources(a.sources).Effective(cmd.Flags()), *breakKit
		return a.serve(cmd.Context(), nodeConfig)
	}
	return cmd
}

// serve runs one node until the context ends or the node cannot go on.
func (a *app) serve(ctx context.Context, config node.Config) error {
	nodeLog, err := a.nodeLog(slog.LevelInfo)
	if err != nil {
		return err
	}
	log := nodeLog.Logger()
	config.Log = nodeLog
	traces, err := tracing.Open(ctx, config.ID, config.Version, log)
	if err != nil {
		return err
	}
	if traces != nil {
		config.Tracing = traces
		defer func() {
			last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastTracesWithin)
			defer cancel()
			if err := traces.Shutdown(last); err != nil {
				log.Warn("the last traces were not sent", "error", err)
			}
		}()
	}
	for {
		err := a.serveUntilEnd(ctx, config, log)
		if !errors.Is(err, cluster.ErrDisplaced) {
			return err
		}
		log.Warn("starting this node again", "node", config.ID)
	}
}

// serveUntilEnd returns cluster.ErrDisplaced if the node is to be started again.
func (a *app) serveUntilEnd(ctx context.Context, config node.Config, log *slog.Logger) error {
	fatal := make(chan error, 1)
	config.Fatal = func(err error) { fatal <- err }
	n, err := a.startNode(ctx, config)
	switch {
	case err != nil && ctx.Err() != nil:
		// Stopped before it had started.
		return nil
	case over(err):
		log.Error("this node cannot go on", "node", config.ID, "error", err)
		return commandEnded{exitRemoved}
	case err != nil:
		return startError(config.Addr, config.HTTPAddr, err)
	}
	log.Info("the node is running", "node", config.ID, "addr", n.Addr(), "http_addr", n.HTTPAddr())

	var failure error
	select {
	case failure = <-fatal:
		if over(failure) || errors.Is(failure, cluster.ErrDisplaced) {
			break // its message says what to do
		}
		log.Error("this node cannot go on", "node", config.ID, "error", failure,
			"next", "nothing that was acked is lost as long as a majority runs; mend what the error names, then start this node again with the same command and folder")
	case <-ctx.Done():
		log.Info("stopping", "node", config.ID)
	}
	closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	if err := n.Close(closeCtx); err != nil && (failure == nil || errors.Is(failure, cluster.ErrDisplaced)) {
		return err
	}
	switch {
	case errors.Is(failure, cluster.ErrDisplaced):
		return failure
	case over(failure):
		return commandEnded{exitRemoved}
	case failure != nil:
		return silentError{failure}
	}
	log.Info("stopped", "node", config.ID)
	return nil
}

// over tells that a node must not run again with its data folder: its supervisor should
// leave it.
func over(failure error) bool {
	return errors.Is(failure, cluster.ErrRemoved) || errors.Is(failure, cluster.ErrOldCopy)
}

// startNode returns a plain nil if the start failed, not an interface with a
// nil pointer.
func startNode(ctx context.Context, config node.Config) (runningNode, error) {
	starting.Add(1)
	defer starting.Add(-1)
	n, err := node.Start(ctx, config)
	if err != nil {
		return nil, err
	}
	return n, nil
}

// startError names the address if another program uses it.
func startError(addr, httpAddr string, err error) error {
	if !errors.Is(err, syscall.EADDRINUSE) {
		return err
	}
	taken := addr
	if httpAddr != "" {
		taken += " or " + httpAddr
	}
	return fmt.Errorf("%s is in use by another program; is this node running already? %w", taken, err)
}
