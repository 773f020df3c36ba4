//go:build linux && slow

package scenarios

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// nodeFault is a fault that is ready to be injected into a deployment.
type nodeFault struct {
	*deployment
	// inject causes the fault, and returns the nodes that can lead afterwards.
	inject func() []*localcluster.Node
	kind   faultKind
	// leader, if set, must lead when the fault is injected.
	leader *localcluster.Node
}

// faultKind tells from when a stall counts.
type faultKind int

const (
	silence     faultKind = iota // from the fault
	outage                       // from the return of the nodes
	replacement                  // from the end of the fault, but for writes from its start
)

type namedFault struct {
	name    string
	prepare func(*testing.T) nodeFault
}

var nodeFaults = []namedFault{
	{"new IP addresses", prepareMove},
	{"all nodes replaced", prepareReplacement},
	{"frozen leader", func(t *testing.T) nodeFault { return prepareSilence(t, toLeader, freeze) }},
	{"cut-off leader", func(t *testing.T) nodeFault { return prepareSilence(t, toLeader, cutOff) }},
	{"frozen leader behind a follower", func(t *testing.T) nodeFault { return prepareSilence(t, throughFollower, freeze) }},
	{"frozen leader behind a load balancer", func(t *testing.T) nodeFault { return prepareSilence(t, throughBalancer, freeze) }},
}

// prepareMove lets all nodes come back under the same names with another IP address.
func prepareMove(t *testing.T) nodeFault {
	d := newNamedDeployment(t)
	inject := func() []*localcluster.Node {
		nodes := d.cluster.Nodes()
		var peers []string
		for _, n := range nodes {
			check(t, n.Kill())
			n.Bind = withHost(n.Bind, newIP)
			n.HTTPAddr = withHost(n.HTTPAddr, newIP)
			peers = append(peers, n.ID+"="+n.Bind)
		}
		for _, n := range nodes {
			n.Use(d.binary, "--peers", strings.Join(peers, ","))
			check(t, n.Start())
		}
		// As on Kubernetes, a name changes only once its node is ready, so a client's first lookups are stale.
		for _, n := range nodes {
			check(t, n.AwaitReady(t.Context()))
			d.hosts.set(t, hostName(n.ID), newIP)
		}
		return nodes
	}
	return nodeFault{deployment: d, inject: inject, kind: outage}
}

// prepareReplacement replaces one node after another. Go clients know only the IP addresses of the
// first nodes. The SDKs know names, each of which passes to its node's successor.
func prepareReplacement(t *testing.T) nodeFault {
	d := newNamedDeployment(t)
	_, httpAddrs := d.addresses()
	d.useAddresses(d.cluster.Addrs(), httpAddrs)
	inject := func() []*localcluster.Node {
		for i, old := range d.cluster.Nodes() {
			successor, err := d.cluster.Join()
			check(t, err)
			nodetest.Eventually(t, successor.ID+" is a member", func() error {
				return d.client.AddMember(t.Context(), successor.ID, successor.Addr, false)
			})
			check(t, successor.AwaitReady(t.Context()))
			d.connectTo(successor)
			// A name cannot change the port.
			forward(t, withHost(old.HTTPAddr, newIP), func() string { return successor.HTTPAddr })
			d.hosts.set(t, hostName(old.ID), newIP)
			nodetest.Eventually(t, old.ID+" is removed", func() error {
				return d.client.RemoveMember(t.Context(), old.ID, false)
			})
			_, err = old.AwaitExit(t.Context())
			check(t, err)
			check(t, d.cluster.Leave(old))
			if i == 0 {
				// A client learns of members only from responses, and a holder's only calls are renewals.
				d.awaitRenewals(goLock, commandLock)
			}
		}
		return d.cluster.Nodes()
	}
	return nodeFault{deployment: d, inject: inject, kind: replacement}
}

func (d *deployment) awaitRenewals(locks ...string) {
	first := make(map[string]uint64)
	nodetest.Eventually(d.t, "the locks are renewed", func() error {
		var pending error
		for _, lock := range locks {
			lease, err := d.client.GetProcessLease(d.t.Context(), lock)
			if err != nil || lease == nil {
				return fmt.Errorf("%s has no lease; error: %v", lock, err)
			}
			first[lock] = cmp.Or(first[lock], lease.ExpiresAtMs)
			if lease.ExpiresAtMs == first[lock] {
				pending = fmt.Errorf("%s is not", lock)
			}
		}
		return pending
	})
}

// route is how clients reach the leader before the fault.
type route int

const (
	toLeader route = iota
	throughFollower
	throughBalancer
	throughSlowBalancer
)

// healthChecks has how long each load balancer keeps sending new connections to a silent node.
var healthChecks = map[route]time.Duration{throughBalancer: 0, throughSlowBalancer: 10 * time.Second}

// The network knows the connections of the clients under test by these names.
const (
	atAdvertisedAddress = faultnet.Clients
	atGivenAddress      = "application"
)

// silencer makes a node stop responding, without closing a connection.
type silencer func(t *testing.T, network *faultnet.Proxy, n *localcluster.Node)

func freeze(t *testing.T, _ *faultnet.Proxy, n *localcluster.Node) { check(t, n.Pause()) }

func cutOff(t *testing.T, network *faultnet.Proxy, n *localcluster.Node) {
	for _, other := range []string{"n1", "n2", "n3", atAdvertisedAddress, atGivenAddress} {
		setCut(t, network, other, n.ID, true)
	}
}

func setCut(t *testing.T, network *faultnet.Proxy, from, to string, cut bool) {
	link := faultnet.Link{From: from, To: to}
	check(t, network.Set(link, faultnet.Rule{Cut: cut}))
	check(t, network.Set(link.Back(), faultnet.Rule{Cut: cut}))
}

// prepareSilence silences the leader. Until then, clients can reach only the first node of their route,
// so a client that has made a call is certain to be connected to that node.
func prepareSilence(t *testing.T, r route, silenceNode silencer) nodeFault {
	network := faultnet.NewProxy()
	t.Cleanup(func() { _ = network.Close() })
	d := newDeployment(t, localcluster.Options{Front: network.Front})
	leader := d.awaitLeader(d.cluster.Nodes())
	followers := slices.DeleteFunc(d.cluster.Nodes(), func(n *localcluster.Node) bool { return n == leader })
	nodes := []*localcluster.Node{leader, followers[0], followers[1]}
	if r == throughFollower {
		slices.Reverse(nodes)
	}

	front := func(n *localcluster.Node, backend string) string {
		addr, err := network.FrontFor(atGivenAddress, n.ID, backend)
		check(t, err)
		return addr
	}
	var grpcAddrs, httpAddrs []string
	for _, n := range nodes {
		httpAddrs = append(httpAddrs, front(n, n.HTTPAddr))
		if r == toLeader {
			grpcAddrs = append(grpcAddrs, n.Addr)
		} else {
			// The advertised addresses stay unreachable, or a Go client would call the leader directly.
			grpcAddrs = append(grpcAddrs, front(n, n.Bind))
			setCut(t, network, atAdvertisedAddress, n.ID, true)
		}
	}
	cutOthers := func(cut bool) {
		for _, n := range nodes[1:] {
			setCut(t, network, atGivenAddress, n.ID, cut)
			setCut(t, network, atAdvertisedAddress, n.ID, cut || r != toLeader)
		}
	}
	cutOthers(true)

	var faultAt atomic.Pointer[time.Time]
	d.useAddresses(grpcAddrs, httpAddrs)
	if healthCheck, balanced := healthChecks[r]; balanced {
		d.addresses = func() ([]string, []string) {
			grpcAddr := balance(t, grpcAddrs, &faultAt, healthCheck)
			httpAddr := balance(t, httpAddrs, &faultAt, healthCheck)
			return []string{grpcAddr}, []string{httpAddr}
		}
	}
	inject := func() []*localcluster.Node {
		silenceNode(t, network, leader)
		cutOthers(false)
		faultAt.Store(new(time.Now()))
		return followers
	}
	return nodeFault{deployment: d, inject: inject, kind: silence, leader: leader}
}

// balance starts a TCP load balancer. It uses the first backend until the fault, and then all in turn,
// until its health check excludes the first. Each client gets its own, so that no client changes the
// turns of another.
func balance(t *testing.T, backends []string, faultAt *atomic.Pointer[time.Time], healthCheck time.Duration) string {
	turn := 0
	return forward(t, oldIP+":0", func() string {
		at := faultAt.Load()
		if at == nil {
			return backends[0]
		}
		candidates := backends
		if time.Since(*at) >= healthCheck {
			candidates = backends[1:]
		}
		turn++
		return candidates[turn%len(candidates)]
	})
}
