//go:build linux && slow

package scenarios

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// deployment is a cluster, and the way by which the clients under test reach it.
type deployment struct {
	*world
	t     *testing.T
	hosts hosts
	// addresses returns the gRPC and HTTP addresses for another client.
	addresses func() (grpcAddrs, httpAddrs []string)
	// These differ with TLS.
	scheme      string
	credentials []string
	scraper     *http.Client
}

// newDeployment starts three nodes with default settings.
func newDeployment(t *testing.T, options localcluster.Options) *deployment {
	paralleltest.Await(t)
	options.Binary = holdfastBinary(t)
	if options.Dir == "" {
		options.Dir = t.TempDir()
	}
	return &deployment{world: startWorld(t, options), t: t, hosts: hosts(t.TempDir()), scheme: "http://", scraper: http.DefaultClient}
}

const oldIP, newIP = "127.0.0.1", "127.0.0.2"

func hostName(nodeID string) string { return nodeID + ".holdfast.test" }

// newNamedDeployment gives each node a name, and the clients these names. It uses TLS, without which
// a node on a loopback address rejects HTTP requests for any name but localhost.
func newNamedDeployment(t *testing.T) *deployment {
	dir := t.TempDir()
	// This hook runs before localcluster would issue a certificate without the names.
	issue := func(id, _ string) error { return issueNamedCertificate(filepath.Join(dir, "certs"), id) }
	d := newDeployment(t, localcluster.Options{Dir: dir, TLS: true, Volume: issue})

	files, err := d.cluster.Certificate("operator", certs.RoleOperator, certs.DefaultLife)
	check(t, err)
	d.scheme = "https://"
	d.credentials = []string{"HOLDFAST_TLS_CA=" + files.CA, "HOLDFAST_TLS_CERT=" + files.Cert, "HOLDFAST_TLS_KEY=" + files.Key}
	source, err := certs.Open(certs.Files(files))
	check(t, err)
	config := &tls.Config{RootCAs: source.Roots(), Certificates: []tls.Certificate{*source.Certificate()}}
	d.scraper = &http.Client{Transport: &http.Transport{TLSClientConfig: config}}

	var grpcAddrs, httpAddrs []string
	for _, n := range d.cluster.Nodes() {
		d.hosts.set(t, hostName(n.ID), oldIP)
		grpcAddrs = append(grpcAddrs, withHost(n.Addr, hostName(n.ID)))
		httpAddrs = append(httpAddrs, withHost(n.HTTPAddr, hostName(n.ID)))
	}
	d.useAddresses(grpcAddrs, httpAddrs)
	return d
}

// issueNamedCertificate lets a node serve under any of the names, and at both IP addresses.
func issueNamedCertificate(dir, id string) error {
	authority, err := certs.OpenAuthority(filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca-key.pem"))
	if err != nil {
		return err
	}
	names := []string{oldIP, newIP, hostName("n1"), hostName("n2"), hostName("n3")}
	pair, err := authority.Issue(certs.Subject{Name: id, Role: certs.RoleNode}, names, certs.DefaultLife)
	if err != nil {
		return err
	}
	return pair.Create(filepath.Join(dir, id+".pem"), filepath.Join(dir, id+"-key.pem"))
}

func (d *deployment) useAddresses(grpcAddrs, httpAddrs []string) {
	d.addresses = func() ([]string, []string) { return grpcAddrs, httpAddrs }
}

func (d *deployment) clientSettings() []string {
	grpcAddrs, httpAddrs := d.addresses()
	return slices.Concat(d.hosts.settings(d.t), d.credentials, []string{
		"HOLDFAST_ADDRS=" + strings.Join(grpcAddrs, ","),
		"HOLDFAST_HTTP=" + d.scheme + strings.Join(httpAddrs, ","+d.scheme),
	})
}

// awaitLeader waits until one of these nodes serves as the leader, and connects the test's own client
// to it. So the test does not depend on the failover that it tests.
func (d *deployment) awaitLeader(nodes []*localcluster.Node) (leader *localcluster.Node) {
	nodetest.Eventually(d.t, "a leader serves", func() error {
		for _, n := range nodes {
			if d.isServing(n) {
				leader = n
				return nil
			}
		}
		return fmt.Errorf("none of %d nodes does", len(nodes))
	})
	d.connectTo(leader)
	return leader
}

func (d *deployment) isServing(n *localcluster.Node) bool {
	serving, err := d.readMetric(n, "holdfast_serving")
	return err == nil && serving == 1
}

// readMetric returns the value of a node's metric that has no labels.
func (d *deployment) readMetric(n *localcluster.Node, name string) (float64, error) {
	reply, err := d.scraper.Get(d.scheme + n.HTTPAddr + "/metrics")
	if err != nil {
		return 0, err
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if value, found := strings.CutPrefix(line, name+" "); found {
			return strconv.ParseFloat(strings.TrimSpace(value), 64)
		}
	}
	return 0, fmt.Errorf("%s has no metric %s", n.ID, name)
}

func (d *deployment) connectTo(n *localcluster.Node) {
	c, err := client.Dial([]string{n.Bind}, d.cluster.Credentials())
	check(d.t, err)
	d.t.Cleanup(func() { _ = c.Close() })
	d.client = c
}

// restoreLeader undoes an election that a busy machine may have caused.
func (d *deployment) restoreLeader(leader *localcluster.Node) {
	nodetest.Eventually(d.t, leader.ID+" leads", func() error {
		if d.isServing(leader) {
			return nil
		}
		err := d.client.TransferLeadership(d.t.Context(), leader.ID)
		return fmt.Errorf("the transfer has returned %v", err)
	})
}

// forward is a TCP proxy on addr, which asks for a backend for each connection. It returns its address.
func forward(t *testing.T, addr string, backend func() string) string {
	return serveTCP(t, addr, func(conn net.Conn) { go splice(conn, backend()) })
}

// serveTCP passes the connections to serve, one after another. It returns the address of its listener.
func serveTCP(t *testing.T, addr string, serve func(net.Conn)) string {
	listener, err := net.Listen("tcp", addr)
	check(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			serve(conn)
		}
	}()
	return listener.Addr().String()
}

func splice(conn net.Conn, addr string) {
	defer conn.Close()
	backend, err := net.DialTimeout("tcp", addr, 5*time.Second)
	if err != nil {
		return
	}
	go func() {
		defer backend.Close()
		_, _ = io.Copy(backend, conn)
	}()
	_, _ = io.Copy(conn, backend)
}

func withHost(addr, host string) string {
	_, port, _ := net.SplitHostPort(addr) // it comes from localcluster
	return net.JoinHostPort(host, port)
}
