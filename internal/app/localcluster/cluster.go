package localcluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// Options configures a [Cluster].
type Options struct {
	// Binary is the path of the holdfast binary.
	Binary string
	// Dir holds the data directories and, unless Stderr is set, each node's log file.
	Dir string
	// Nodes is the initial cluster size; 0 means three.
	Nodes int
	// Stderr, if set, receives the logs of all nodes.
	Stderr io.Writer
	// Env, if set, returns additional environment variables for a node, as "key=value".
	Env func(id string) []string
	// Args are additional flags for all nodes.
	Args []string
	// Front, if set, returns the advertised address of a node that listens on bind.
	Front func(id, bind string) (addr string, err error)
	// Place, if set, returns the IP address that a node binds instead of loopback, and the command
	// prefix that runs it in the namespace with that address.
	Place func(id string) (ip string, enter []string, err error)
	// TLS gives all nodes certificates, so that callers need credentials.
	TLS bool
	// Volume, if set, prepares a node's empty data directory.
	Volume func(id, dir string) error
}

// Cluster is a cluster of local node processes, indexed from 0.
type Cluster struct {
	options Options
	dir     string
	// authority is nil without Options.TLS.
	authority *authority

	mu    sync.Mutex
	nodes []*Node
	made  int
	// asked is the client that Leader uses. It knows every node.
	asked *client.Client
}

// NewCluster allocates ports and creates the directories. It starts no processes.
func NewCluster(options Options) (*Cluster, error) {
	options.Nodes = cmp.Or(options.Nodes, 3)
	dir, err := filepath.Abs(options.Dir)
	if err != nil {
		return nil, err
	}
	c := &Cluster{options: options, dir: dir}
	if options.TLS {
		if c.authority, err = newAuthority(filepath.Join(dir, "certs")); err != nil {
			return nil, err
		}
	}
	addrs, err := FreeAddrs(2 * options.Nodes)
	if err != nil {
		return nil, err
	}
	var peers []string
	for i := range options.Nodes {
		n, err := c.newNode(addrs[2*i], addrs[2*i+1])
		if err != nil {
			return nil, err
		}
		peers = append(peers, n.ID+"="+n.Addr)
		c.nodes = append(c.nodes, n)
	}
	for _, n := range c.nodes {
		n.args = append(n.args, "--peers", strings.Join(peers, ","))
	}
	return c, c.dial()
}

// newNode creates the next node on the given free loopback addresses.
func (c *Cluster) newNode(addr, httpAddr string) (n *Node, err error) {
	c.made++
	o, id := &c.options, fmt.Sprintf("n%d", c.made)
	n = &Node{
		ID: id, Bind: addr, HTTPAddr: httpAddr, DataDir: filepath.Join(c.dir, id),
		binary: o.Binary, logPath: filepath.Join(c.dir, id+".log"), stderr: o.Stderr,
	}
	if o.Volume != nil {
		if err := o.Volume(id, n.DataDir); err != nil {
			return nil, err
		}
	}
	if o.Env != nil {
		n.env = o.Env(id)
	}
	if o.Place != nil {
		var ip string
		if ip, n.enter, err = o.Place(id); err != nil {
			return nil, err
		}
		n.Bind, n.HTTPAddr = moved(n.Bind, ip), moved(n.HTTPAddr, ip)
		n.args = append(n.args, "--insecure")
	}
	n.Addr = n.Bind
	if o.Front != nil {
		if n.Addr, err = o.Front(id, n.Bind); err != nil {
			return nil, err
		}
	}
	n.args = append(n.args, o.Args...)
	return n, errors.Join(c.secure(n), os.MkdirAll(n.DataDir, 0o750))
}

// moved returns addr with its host replaced by ip.
func moved(addr, ip string) string {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		panic(err) // it comes from FreeAddrs
	}
	return net.JoinHostPort(ip, port)
}

// dial replaces the status client with one for the current nodes.
func (c *Cluster) dial() error {
	var addrs []string
	for _, n := range c.nodes {
		addrs = append(addrs, n.Bind)
	}
	asked, err := client.Dial(addrs, c.Credentials())
	if err != nil {
		return err
	}
	if c.asked != nil {
		err = c.asked.Close()
	}
	c.asked = asked
	return err
}

// Join starts a new node, which waits to be added as a member, and appends it to the nodes.
func (c *Cluster) Join() (*Node, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	addrs, err := FreeAddrs(2)
	if err != nil {
		return nil, err
	}
	n, err := c.newNode(addrs[0], addrs[1])
	if err != nil {
		return nil, err
	}
	n.args = append(n.args, "--join", "--advertise-addr", n.Addr)
	// After an upgrade, the original binary may be unable to read the cluster's format.
	c.nodes[0].mu.Lock()
	n.binary, n.extra = c.nodes[0].binary, c.nodes[0].extra
	c.nodes[0].mu.Unlock()
	if err := n.Start(); err != nil {
		return nil, err
	}
	c.nodes = append(c.nodes, n)
	return n, c.dial()
}

// Leave kills a node that was removed from the membership, and drops it from the nodes.
func (c *Cluster) Leave(n *Node) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = slices.DeleteFunc(c.nodes, func(other *Node) bool { return other == n })
	err := c.dial()
	if n.Running() {
		err = errors.Join(err, n.Kill())
	}
	return err
}

// Nodes returns the current nodes.
func (c *Cluster) Nodes() []*Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

// Node returns a node.
func (c *Cluster) Node(i int) *Node { return c.Nodes()[i] }

// Len is the number of nodes.
func (c *Cluster) Len() int { return len(c.Nodes()) }

// Addrs returns the advertised addresses of all nodes.
func (c *Cluster) Addrs() []string {
	var addrs []string
	for _, n := range c.Nodes() {
		addrs = append(addrs, n.Addr)
	}
	return addrs
}

// Start starts every node that is not running.
func (c *Cluster) Start() error {
	for _, n := range c.Nodes() {
		if n.Running() {
			continue
		}
		if err := n.Start(); err != nil {
			return err
		}
	}
	return nil
}

// AwaitReady waits until every node reports ready.
func (c *Cluster) AwaitReady(ctx context.Context) error {
	for _, n := range c.Nodes() {
		if err := n.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// leaderTimeout bounds the wait for a leader.
const leaderTimeout = 30 * time.Second

// Leader returns the index of the leader, waiting for an election if necessary. A paused leader
// counts until the others have elected a new one.
func (c *Cluster) Leader(ctx context.Context) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for {
		status, err := c.askStatus(ctx)
		if err == nil {
			for i, n := range c.Nodes() {
				if n.ID == status.Leader {
					return i, nil
				}
			}
			err = errors.New("no leader is known")
		}
		if !retry.Sleep(ctx, pollInterval) {
			return 0, fmt.Errorf("find the leader: %w", err)
		}
	}
}

// statusTimeout bounds one status request, which may reach a paused node.
const statusTimeout = 3 * time.Second

func (c *Cluster) askStatus(ctx context.Context) (registry.ClusterStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	c.mu.Lock()
	asked := c.asked
	c.mu.Unlock()
	return asked.ClusterStatus(ctx)
}

// Close kills every running node.
func (c *Cluster) Close() error {
	err := c.asked.Close()
	for _, n := range c.Nodes() {
		if n.Running() {
			err = errors.Join(err, n.Kill())
		}
	}
	return err
}
