package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

const (
	// closeTimeout bounds a shutdown.
	closeTimeout = 15 * time.Second
	// restartPoll is how often Ready checks whether a node that is stopping has restarted.
	restartPoll = 20 * time.Millisecond
)

// Node is a running node. It is safe for concurrent use.
type Node struct {
	config node.Config
	client *client.Client
	// inProcess is nil if the node has an address.
	inProcess *inProcessNetwork
	// running changes if the node restarts in place.
	running atomic.Pointer[node.Node]
	// failures receives the fatal error of each running node.
	failures chan error

	close func()
	// ctx ends with Close.
	ctx  context.Context
	done chan struct{}
	// err and closeErr are set before done is closed.
	err, closeErr error
}

// Start opens the data directory and starts a node, which runs until [Node.Close]; ctx limits only the
// start. It does not wait for a leader, because the other members may not be running yet: see [Node.Ready].
//
// Under `holdfast job check`, it opens nothing, and the node's client rejects every call.
func Start(ctx context.Context, config Config) (*Node, error) {
	if os.Getenv(rules.CheckVariable) != "" {
		return standIn()
	}
	return startWith(ctx, config, func(*node.Config) {})
}

// standIn returns a node that does not run. A real one could lock the data directory, or join the cluster.
func standIn() (*Node, error) {
	c, err := client.Dial(nil)
	if err != nil {
		return nil, err
	}
	n := &Node{client: c, done: make(chan struct{})}
	n.close = sync.OnceFunc(func() {
		n.closeErr = c.Close()
		close(n.done)
	})
	return n, nil
}

// startWith lets tests inject faults.
func startWith(ctx context.Context, config Config, change func(*node.Config)) (_ *Node, err error) {
	var socket net.Listener
	defer func() {
		if err != nil && socket != nil {
			socket.Close()
		}
		if err != nil {
			err = fmt.Errorf("start embedded node: %w", err)
		}
	}()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	n := &Node{failures: make(chan error, 1), done: make(chan struct{})}
	options := config.ClientOptions
	switch host, port, _ := net.SplitHostPort(config.Addr); {
	case config.Addr == "" && config.alone():
		n.inProcess = new(inProcessNetwork)
		socket, config.Addr = n.inProcess.listen(), placeholderAddr
		options = append(slices.Clip(options), n.inProcess.clientOption())
	case port == "0" && !config.alone():
		return nil, fmt.Errorf("--addr %s needs a fixed port, at which the other members find this node", config.Addr)
	case port == "0": // a node must know its address before it starts, so a free port is bound here
		if socket, err = new(net.ListenConfig).Listen(ctx, "tcp", config.Addr); err != nil {
			return nil, err
		}
		config.Addr = net.JoinHostPort(host, fmt.Sprint(socket.Addr().(*net.TCPAddr).Port))
	}
	if n.config, err = config.resolve(); err != nil {
		return nil, err
	}
	n.config.Socket, n.config.Fatal = socket, func(err error) { n.failures <- err }
	change(&n.config)
	if n.client, err = n.dial(options); err != nil {
		return nil, err
	}
	started, err := node.Start(ctx, n.config)
	if err == nil && socket != nil && started.HasPeers() {
		err = errors.Join(fmt.Errorf("%s belongs to a cluster with other members, which could not find this node without a fixed address: set Peers", config.DataDir), stop(started))
	}
	if err != nil {
		return nil, errors.Join(err, n.client.Close())
	}
	n.running.Store(started)
	n.config.Socket = nil
	lifetime, end := context.WithCancel(context.WithoutCancel(ctx))
	n.ctx, n.close = lifetime, sync.OnceFunc(func() {
		_ = n.client.Close() // first, because it needs the node to end its session
		end()
	})
	go n.supervise()
	go n.warnIfAlone()
	return n, nil
}

func (n *Node) dial(options []client.Option) (*client.Client, error) {
	addrs := []string{cmp.Or(n.Addr(), placeholderAddr)}
	for _, peer := range n.config.Peers {
		if peer.ID != n.config.ID {
			addrs = append(addrs, peer.Addr)
		}
	}
	defaults := []client.Option{client.WithLogger(n.config.Logger)}
	if ca := n.config.TLS.CA; ca != "" {
		defaults = append(defaults, client.WithTLS(client.TLSFiles{CA: ca}))
	}
	c, err := client.Dial(addrs, append(defaults, options...)...)
	if err != nil {
		return nil, fmt.Errorf("ClientOptions: %w", err)
	}
	return c, nil
}

// supervise stops the node when it is closed or has failed. A failed node must not linger, because its
// heartbeats would keep the others from electing a new leader.
func (n *Node) supervise() {
	defer close(n.done)
	for {
		select {
		case <-n.ctx.Done():
		case n.err = <-n.failures:
		}
		if n.closeErr = stop(n.running.Load()); n.closeErr != nil || !errors.Is(n.err, cluster.ErrDisplaced) {
			return
		}
		n.config.Logger.Warn("restarting node", "node", n.config.ID)
		if n.inProcess != nil {
			n.config.Socket = n.inProcess.listen()
		}
		restarted, err := node.Start(n.ctx, n.config)
		n.err = nil
		if err != nil {
			if n.ctx.Err() == nil {
				n.err = err
			}
			return
		}
		n.running.Store(restarted)
	}
}

// stop gives up on a node whose disk hangs. Its connections are closed before it waits for the disk.
func stop(n *node.Node) error {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	closed := make(chan error, 1)
	go func() { closed <- n.CloseAndWait(ctx) }()
	select {
	case err := <-closed:
		return err
	case <-ctx.Done():
		return fmt.Errorf("the node did not stop within %v: check its disk, and restart the program", closeTimeout)
	}
}

// Client returns a client for the node's cluster, which [Node.Close] closes. If the node fails, the client
// keeps working through the other members.
func (n *Node) Client() *client.Client { return n.client }

// Addr returns the address at which clients, such as the CLI, reach the node, or "" if it was given none.
func (n *Node) Addr() string {
	if n.inProcess != nil {
		return ""
	}
	for _, peer := range n.config.Peers {
		if peer.ID == n.config.ID {
			return peer.Addr
		}
	}
	return n.config.Advertise
}

// HTTPAddr returns the address at which the node serves HTTP, or "".
func (n *Node) HTTPAddr() string {
	if n.isStandIn() {
		return ""
	}
	return n.running.Load().HTTPAddr()
}

func (n *Node) isStandIn() bool { return n.running.Load() == nil }

// Ready blocks until the cluster has a leader and this node has caught up with it. It returns an error if
// the node stops or ctx is done first.
func (n *Node) Ready(ctx context.Context) error {
	if n.isStandIn() {
		return nil
	}
	for {
		err := n.running.Load().AwaitFormat(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-n.done:
			return cmp.Or(n.err, errors.New("the embedded node is closed"))
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		case <-time.After(restartPoll):
		}
	}
}

// warnIfAlone explains why the other nodes in Peers do not become members of an existing cluster of one.
func (n *Node) warnIfAlone() {
	if len(n.config.Peers) > 1 && n.Ready(n.ctx) == nil && !n.running.Load().HasPeers() {
		n.config.Logger.Warn("this node is the only member of its cluster, because Peers applies only to a new one; add the others with `holdfast cluster add`", "node", n.config.ID)
	}
}

// Done returns a channel that is closed when the node has stopped, after [Node.Close] or a failure.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err returns why the node has failed, such as a full disk or its removal from the cluster. It is nil while
// the node runs, and if it was closed before any failure. A failed node has stopped serving; to start it
// again, fix the cause and restart the program. After [cluster.ErrRemoved] or [cluster.ErrOldCopy], a restart
// cannot help: the node needs a new ID and an empty directory.
func (n *Node) Err() error {
	select {
	case <-n.done:
		return n.err
	default:
		return nil
	}
}

// Close closes the client, hands over leadership and stops the node, within about 15 seconds. Stop your
// workers first, so that they can store their results. It also returns the error of [Node.Err], and may be
// called more than once.
func (n *Node) Close() error {
	n.close()
	<-n.done
	return errors.Join(n.err, n.closeErr)
}
