package netns

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
)

// Name prefixes for namespaces and interfaces. The process ID follows, to tell leftovers from those
// that another run is using.
const (
	namespacePrefix = "holdfast-"
	linkPrefix      = "hf"
)

// nowhere is a MAC address that no host on the bridge has.
const nowhere = "02:48:46:00:00:00"

// Namespaces puts each node in its own network namespace, connected to this process by a bridge. It
// cuts a link by giving the sender a wrong MAC address for the receiver, so frames are silently
// dropped. This needs neither netfilter nor netem.
type Namespaces struct {
	bridge string
	subnet string // the first three octets

	mu    sync.Mutex
	hosts map[string]*host
	cuts  map[faultnet.Link]bool
}

// host is an endpoint of links.
type host struct {
	ip string
	// namespace is empty for this process's own. device is the interface inside the namespace, and
	// outside is its veth peer on the bridge, or the tap device of a virtual machine.
	namespace, device, outside string
}

var _ faultnet.Network = (*Namespaces)(nil)

// New creates the bridge and removes leftovers of earlier runs. It requires root and the
// ip command.
func New() (*Namespaces, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("network namespaces need root; use the proxy")
	}
	if _, err := exec.LookPath("ip"); err != nil {
		return nil, errors.New("network namespaces need the ip command of iproute2; install it, or use the proxy")
	}
	if err := cleanUp(); err != nil {
		return nil, err
	}
	n := &Namespaces{bridge: linkPrefix + strconv.Itoa(os.Getpid()), hosts: make(map[string]*host), cuts: make(map[faultnet.Link]bool)}
	subnet, err := freeSubnet()
	if err != nil {
		return nil, err
	}
	n.subnet = subnet
	n.hosts[faultnet.Clients] = &host{ip: subnet + ".1", device: n.bridge}
	for _, args := range [][]string{
		{"link", "add", n.bridge, "type", "bridge"},
		{"addr", "add", subnet + ".1/24", "dev", n.bridge},
		{"link", "set", n.bridge, "up"},
	} {
		if err := ip(args...); err != nil {
			return nil, errors.Join(fmt.Errorf("network namespaces: %w", err), n.Close())
		}
	}
	return n, nil
}

// ip runs the ip command.
func ip(args ...string) error {
	out, err := exec.Command("ip", args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("ip %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// freeSubnet finds a subnet that has no route.
func freeSubnet() (string, error) {
	routes, err := exec.Command("ip", "-4", "route", "show", "table", "all").Output()
	if err != nil {
		return "", fmt.Errorf("ip route: %w", err)
	}
	for i := range 250 {
		subnet := fmt.Sprintf("10.217.%d", 1+(os.Getpid()+i)%250)
		if !strings.Contains(string(routes), subnet+".") {
			return subnet, nil
		}
	}
	return "", errors.New("no free addresses in 10.217.0.0/16")
}

// Place creates a node's namespace. It returns the node's IP address and the command prefix that
// runs a command in the namespace.
func (n *Namespaces) Place(id string) (address string, enter []string, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h, err := n.addHost(id)
	if err != nil {
		return "", nil, err
	}
	h.namespace, h.device = fmt.Sprintf("%s%d-%s", namespacePrefix, os.Getpid(), id), "eth0"
	for _, args := range [][]string{
		{"netns", "add", h.namespace},
		{"link", "add", h.outside, "type", "veth", "peer", "name", h.device, "netns", h.namespace},
		{"link", "set", h.outside, "master", n.bridge, "up"},
		{"-n", h.namespace, "addr", "add", h.ip + "/24", "dev", h.device},
		{"-n", h.namespace, "link", "set", h.device, "up"},
		{"-n", h.namespace, "link", "set", "lo", "up"},
	} {
		if err := ip(args...); err != nil {
			return "", nil, err
		}
	}
	return h.ip, []string{"ip", "netns", "exec", h.namespace}, nil
}

// AddTap creates a tap device on the bridge, for a node in a virtual machine, which must take the
// returned IP address itself. The links from such a node cannot be cut.
func (n *Namespaces) AddTap(id string) (address, tap string, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h, err := n.addHost(id)
	if err != nil {
		return "", "", err
	}
	if err := ip("tuntap", "add", h.outside, "mode", "tap"); err != nil {
		return "", "", err
	}
	return h.ip, h.outside, ip("link", "set", h.outside, "master", n.bridge, "up")
}

// addHost allocates a node's IP address, and the name of its interface on the bridge.
func (n *Namespaces) addHost(id string) (*host, error) {
	number := len(n.hosts)
	if number > 200 {
		return nil, errors.New("too many nodes for the addresses of one subnet")
	}
	h := &host{ip: fmt.Sprintf("%s.%d", n.subnet, number+10), outside: fmt.Sprintf("%s%d.%d", linkPrefix, os.Getpid(), number)}
	n.hosts[id] = h
	return h, nil
}

// Name implements [faultnet.Network].
func (n *Namespaces) Name() string { return "netns" }

// CanDelay implements [faultnet.Network].
func (n *Namespaces) CanDelay() bool { return false }

// Reset implements [faultnet.Network]. It does nothing, because the kernel owns the connections; they recover
// or time out on their own.
func (n *Namespaces) Reset(faultnet.Link) {}

// Set implements [faultnet.Network].
func (n *Namespaces) Set(link faultnet.Link, rule faultnet.Rule) error {
	if rule != (faultnet.Rule{Cut: rule.Cut}) {
		return errors.New("network namespaces support only partitions: use the proxy")
	}
	return n.set(link, rule.Cut)
}

func (n *Namespaces) set(link faultnet.Link, cut bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	from, to := n.hosts[link.From], n.hosts[link.To]
	if from == nil || to == nil {
		return fmt.Errorf("unknown link %s", link)
	}
	if n.cuts[link] == cut {
		return nil
	}
	args := []string{"neigh", "del", to.ip, "dev", from.device}
	if cut {
		args = []string{"neigh", "replace", to.ip, "lladdr", nowhere, "dev", from.device, "nud", "permanent"}
	}
	if from.namespace != "" {
		args = append([]string{"-n", from.namespace}, args...)
	}
	if err := ip(args...); err != nil {
		return err
	}
	n.cuts[link] = cut
	return nil
}

// Heal implements [faultnet.Network].
func (n *Namespaces) Heal() (err error) {
	n.mu.Lock()
	var cut []faultnet.Link
	for link, is := range n.cuts {
		if is {
			cut = append(cut, link)
		}
	}
	n.mu.Unlock()
	for _, link := range cut {
		err = errors.Join(err, n.set(link, false))
	}
	return err
}

// Close implements [faultnet.Network]. All processes in the namespaces must have exited.
func (n *Namespaces) Close() (err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id, h := range n.hosts {
		// The interface is removed immediately, the namespace once it has no processes.
		if h.outside != "" {
			err = errors.Join(err, ip("link", "del", h.outside))
			delete(n.hosts, id)
		}
		if h.namespace != "" {
			err = errors.Join(err, ip("netns", "del", h.namespace))
		}
	}
	if n.bridge != "" {
		err = errors.Join(err, ip("link", "del", n.bridge))
		n.bridge = ""
	}
	return err
}

// cleanUp removes the namespaces and interfaces of processes that have exited.
func cleanUp() (err error) {
	namespaces, err := exec.Command("ip", "netns", "list").Output()
	if err != nil {
		return fmt.Errorf("ip netns list: %w", err)
	}
	for line := range strings.Lines(string(namespaces)) {
		name, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		owner, _, _ := strings.Cut(strings.TrimPrefix(name, namespacePrefix), "-")
		if strings.HasPrefix(name, namespacePrefix) && isGone(owner) {
			err = errors.Join(err, ip("netns", "del", name))
		}
	}
	links, listErr := exec.Command("ip", "-o", "link").Output()
	if err = errors.Join(err, listErr); err != nil {
		return err
	}
	for line := range strings.Lines(string(links)) {
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}
		// "6: hf123.1@if2: <BROADCAST,…"
		name, _, _ := strings.Cut(strings.TrimSuffix(fields[1], ":"), "@")
		owner, _, _ := strings.Cut(strings.TrimPrefix(name, linkPrefix), ".")
		if strings.HasPrefix(name, linkPrefix) && isGone(owner) {
			err = errors.Join(err, ip("link", "del", name))
		}
	}
	return err
}

// isGone reports whether pid is the ID of a process that has exited.
func isGone(pid string) bool {
	number, err := strconv.Atoi(pid)
	return err == nil && number > 0 && errors.Is(syscall.Kill(number, 0), syscall.ESRCH)
}
