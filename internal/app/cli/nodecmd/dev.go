package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/console"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/oserror"
)

// httpPortOffset is the default distance from a node's port to its HTTP port.
const httpPortOffset = 1000

const maxDevNodes = 9

// readyTimeout bounds the wait for the first leader of a development cluster.
const readyTimeout = time.Minute

type devFlags struct {
	nodes, basePort, httpPort int
	dataDir                   string
	httpHosts                 []string
	streamOrigins, answerAs   []string
	timeSkipping              bool
}

func Dev(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment, start Starter, version string) *cobra.Command {
	g := &group{term, conn, env, start, version}
	var f devFlags
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a local development cluster in a single process",
		Long: `Runs real nodes (Raft, disk, gRPC) on loopback in a single process, until Ctrl-C.
Once a leader is serving, it prints the line "ready: ADDRESSES" and some commands to
try. Node i listens on --base-port + i, and serves HTTP (the console at /ui/, /metrics
and more) on --http-port + i. Without --data-dir, data is stored in a temporary
directory that is removed on exit. The nodes share its subdirectory "values" for large
values.

With --time-skipping, a single node lets the SDKs' test helpers skip from one timer to the
next. Its data cannot be used again.

A question with approvers needs verified names, which this cluster lacks. With --answer-as,
every caller answers under the given names instead, and the first is recorded as the author.`,
		Example: "  holdfast dev\n  holdfast dev --nodes 1 --base-port 9400 --http-port 8080\n  holdfast dev --data-dir ./dev-data --log-level info\n  holdfast dev --stream-origins http://localhost:3000\n  holdfast dev --answer-as oidc/corp/ann@example.com --answer-as group/corp/finance",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().IntVar(&f.nodes, "nodes", 3, "`number` of nodes")
	cmd.Flags().IntVar(&f.basePort, "base-port", 7400, "`port` of the first node")
	cmd.Flags().IntVar(&f.httpPort, "http-port", 0, "HTTP `port` of the first node (default --base-port + 1000)")
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "", "`directory` to store the data in (default a temporary one)")
	cmd.Flags().BoolVar(&f.timeSkipping, "time-skipping", false, "let tests skip time, on one node with new data")
	cmd.Flags().StringArrayVar(&f.answerAs, "answer-as", nil, "answer questions as the approver with this full `name`; repeat it to add groups")
	origins := cmd.Flags().String("stream-origins", "", config.OriginsUsage)
	hosts := cmd.Flags().String("http-hosts", "", config.HostsUsage)
	config.FromEnv(cmd.Flags(), "stream-origins", "http-hosts")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if f.streamOrigins, err = config.ParseOrigins(*origins); err != nil {
			return g.env.Blame(err)
		}
		if f.httpHosts, err = config.ParseHosts(*hosts); err != nil {
			return g.env.Blame(err)
		}
		if f.timeSkipping && !cmd.Flags().Changed("nodes") {
			f.nodes = 1
		}
		if err := f.check(cmd.Flags().Changed("http-port")); err != nil {
			return err
		}
		return g.dev(cmd.Context(), &f)
	}
	return cmd
}

// check validates the flags, and fills in the default HTTP port.
func (f *devFlags) check(hasHTTPPort bool) error {
	if f.nodes < 1 || f.nodes > maxDevNodes {
		return cmdline.Usagef("--nodes", "--nodes must be between 1 and %d, got %d", maxDevNodes, f.nodes)
	}
	if f.timeSkipping && f.nodes != 1 {
		return cmdline.Usagef("--nodes", "--time-skipping runs one node, got --nodes %d", f.nodes)
	}
	for _, name := range f.answerAs {
		if err := journal.CheckApprover(name); err != nil {
			return cmdline.Usagef("--answer-as", "--answer-as %v", err)
		}
	}
	last := 65535 - f.nodes + 1
	lastBase := last
	if !hasHTTPPort {
		f.httpPort, lastBase = f.basePort+httpPortOffset, last-httpPortOffset
	}
	switch {
	case f.basePort < 1 || f.basePort > lastBase:
		return cmdline.Usagef("--base-port", "--base-port must be between 1 and %d, got %d", lastBase, f.basePort)
	case f.httpPort < 1 || f.httpPort > last:
		return cmdline.Usagef("--http-port", "--http-port must be between 1 and %d, got %d", last, f.httpPort)
	case f.httpPort < f.basePort+f.nodes && f.basePort < f.httpPort+f.nodes:
		return cmdline.Usagef("--http-port", "--http-port %d overlaps --base-port %d: each needs one port per node, so they must be at least %d apart", f.httpPort, f.basePort, f.nodes)
	}
	return nil
}

func (f *devFlags) addr(i int) string     { return loopback(f.basePort + i) }
func (f *devFlags) httpAddr(i int) string { return loopback(f.httpPort + i) }

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

func (f *devFlags) addrs() []string {
	var addrs []string
	for i := range f.nodes {
		addrs = append(addrs, f.addr(i))
	}
	return addrs
}

// checkPorts checks that all ports are free before any node starts, so that the
// error can name the port.
func (f *devFlags) checkPorts() error {
	for i := range f.nodes {
		for _, use := range [][2]string{{f.addr(i), "--base-port"}, {f.httpAddr(i), "--http-port or --base-port"}} {
			addr, flag := use[0], use[1]
			l, err := net.Listen("tcp", addr)
			switch {
			case oserror.Is(err, syscall.EADDRINUSE):
				_, port, _ := net.SplitHostPort(addr)
				return fmt.Errorf("port %s is in use, perhaps by another development cluster: stop it, or choose other ports with %s (nodes use consecutive ports from there)", port, flag)
			case err != nil:
				return fmt.Errorf("listen on %s: %w; choose other ports with %s", addr, err, flag)
			}
			if err := l.Close(); err != nil {
				return err
			}
		}
	}
	return nil
}

// dev runs the cluster until ctx is canceled.
func (g *group) dev(ctx context.Context, f *devFlags) (err error) {
	log := g.term.Log(slog.LevelWarn)
	if err := f.checkPorts(); err != nil {
		return err
	}
	dataDir := f.dataDir
	if dataDir == "" {
		if dataDir, err = os.MkdirTemp("", "holdfast-dev-"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(dataDir)) }()
	}
	c := devCluster{startNode: g.start, version: g.version, fatal: make(chan error, f.nodes)}
	defer func() { err = errors.Join(err, c.close(ctx)) }()
	err = c.start(ctx, f, dataDir, log)
	if err == nil {
		err = c.awaitLeader(ctx)
	}
	switch {
	case ctx.Err() != nil:
		// Canceled during startup.
		return nil
	case err != nil:
		return err
	}
	if err := g.printReady(f); err != nil {
		return err
	}
	select {
	case err := <-c.fatal:
		return err
	case <-ctx.Done():
		return nil
	}
}

type devCluster struct {
	startNode Starter
	version   string
	nodes     []RunningNode
	fatal     chan error
}

func (c *devCluster) start(ctx context.Context, f *devFlags, dataDir string, log *node.Log) error {
	var peers []node.Peer
	for i := range f.nodes {
		peers = append(peers, node.Peer{ID: "n" + strconv.Itoa(i+1), Addr: f.addr(i)})
	}
	for i, peer := range peers {
		n, err := c.startNode(ctx, node.Config{
			ID: peer.ID, DataDir: filepath.Join(dataDir, peer.ID), Addr: peer.Addr, HTTPAddr: f.httpAddr(i), HTTPHosts: f.httpHosts,
			Peers: slices.Clone(peers), Log: log, Version: c.version, NoHandover: true, Limits: cluster.Limits{LogMaxAge: config.DefaultLogMaxAge},
			ValueStore: filepath.Join(dataDir, "values"), StreamOrigins: f.streamOrigins, TimeSkipping: f.timeSkipping, AnswerAs: f.answerAs,
			Fatal: func(err error) { c.fatal <- fmt.Errorf("node %s failed: %w", peer.ID, err) },
		})
		if err != nil {
			return fmt.Errorf("start node %s on %s: %w", peer.ID, peer.Addr, err)
		}
		c.nodes = append(c.nodes, n)
	}
	return nil
}

// awaitLeader waits until every node knows a leader that serves.
func (c *devCluster) awaitLeader(ctx context.Context) error {
	waitCtx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	ready := make(chan error, len(c.nodes))
	for _, n := range c.nodes {
		go func() { ready <- n.AwaitLeader(waitCtx) }()
	}
	for range c.nodes {
		select {
		case err := <-ready:
			if err != nil {
				return fmt.Errorf("no leader was elected: %w; run with --log-level info for details", err)
			}
		case err := <-c.fatal:
			return err
		}
	}
	return nil
}

// close stops all nodes concurrently. Stopped one by one, the last nodes would wait for a quorum
// that is gone.
func (c *devCluster) close(ctx context.Context) error {
	closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	closed := make(chan error, len(c.nodes))
	for _, n := range c.nodes {
		go func() { closed <- n.Close(closeCtx) }()
	}
	var err error
	for range c.nodes {
		err = errors.Join(err, <-closed)
	}
	return err
}

// printReady prints the line that scripts wait for, and commands to try.
func (g *group) printReady(f *devFlags) error {
	addrs := f.addrs()
	program := g.term.Program
	flag := ""
	if !slices.Equal(addrs, remote.DefaultAddrs) {
		flag = " --addrs " + strings.Join(addrs, ",")
	}
	var text strings.Builder
	fmt.Fprintf(&text, "ready: %s\n\nWeb console: http://%s%s\n\n", strings.Join(addrs, ","), f.httpAddr(0), console.Prefix)
	fmt.Fprintf(&text, "Start a worker in a second terminal:\n  %s worker run shout%s -- tr a-z A-Z\n\nTry in a third:\n", program, flag)
	for _, command := range []string{
		`job submit shout '"hello"' --id shout-1 --wait`,
		`job get shout-1`,
		`worker list`,
		`cluster status --verify`,
	} {
		fmt.Fprintf(&text, "  %s %s%s\n", program, command, flag)
	}
	text.WriteString("\nFor the next steps, see docs/quickstart.md.\nCtrl-C stops the cluster")
	if f.dataDir == "" {
		text.WriteString(" and removes its data")
	}
	text.WriteString(".\n")
	_, err := g.term.Stdout.Write([]byte(text.String()))
	return err
}
