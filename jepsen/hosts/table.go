package hosts

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// firstIP is the first address that a node gets. No address is used twice.
var firstIP = netip.MustParseAddr("127.0.0.2")

// Cannot returns why nodes cannot have several IP addresses on this machine, or "".
func Cannot() string {
	listener, err := net.Listen("tcp", netip.AddrPortFrom(firstIP, 0).String())
	if err != nil {
		return fmt.Sprintf("it needs more loopback addresses than 127.0.0.1: %v", err)
	}
	listener.Close()
	return ""
}

// Table has the host names of a cluster's nodes. It is not safe for concurrent use.
type Table struct {
	dir    string
	nextIP netip.Addr
	// hosts is indexed by node ID.
	hosts map[string]*host
	// relays includes those of former addresses.
	relays []*relay
}

// host is a node's name and port, which never change, and the relay at its current address.
type host struct {
	name    string
	port    int
	backend string
	current *relay
}

// NewTable returns an empty table that publishes its names in dir, for [UseResolver].
func NewTable(dir string) (*Table, error) {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	return &Table{dir: dir, nextIP: firstIP, hosts: make(map[string]*host)}, nil
}

// Add gives a node a name, and returns the name and port under which backend can be reached.
func (t *Table) Add(id, backend string) (addr string, err error) {
	port, err := localcluster.FreePorts()
	if err != nil {
		return "", err
	}
	h := &host{name: id + domain, port: port, backend: backend}
	t.hosts[id] = h
	return net.JoinHostPort(h.name, strconv.Itoa(port)), t.Assign(id)
}

// Assign points a node's name to a new IP address.
func (t *Table) Assign(id string) error {
	h, ip := t.hosts[id], t.nextIP
	t.nextIP = ip.Next()
	r, err := newRelay(net.JoinHostPort(ip.String(), strconv.Itoa(h.port)), h.backend)
	if err != nil {
		return err
	}
	h.current = r
	t.relays = append(t.relays, r)
	return publish(t.dir, h.name, ip)
}

// Refuse closes the connections to a node's current address, and refuses new ones for good.
func (t *Table) Refuse(id string) { t.hosts[id].current.close() }

// Silence makes a node's current address drop all data for good, without closing a connection.
func (t *Table) Silence(id string) { t.hosts[id].current.silence() }

// Close closes all addresses.
func (t *Table) Close() {
	for _, r := range t.relays {
		r.close()
	}
}
