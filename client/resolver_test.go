package client

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/client/testdata/owndns"
	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
	"github.com/holdfast-registry/holdfast/registry"
)

// fakeDNS has the addresses of one name, and the hosts behind them. Dialing any other address hangs,
// as it does after a pod is deleted.
type fakeDNS struct {
	t       *testing.T
	lookups atomic.Int32

	mu    sync.Mutex
	ips   []string
	hosts map[string]string
}

func (d *fakeDNS) set(hosts map[string]string, ips ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hosts, d.ips = hosts, ips
}

func (d *fakeDNS) lookUp(context.Context, string) ([]string, error) {
	d.lookups.Add(1)
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.ips) == 0 {
		return nil, errors.New("no such host")
	}
	return d.ips, nil
}

func (d *fakeDNS) dial(ctx context.Context, addr string) (net.Conn, error) {
	ip, _, _ := net.SplitHostPort(addr)
	d.mu.Lock()
	host := d.hosts[ip]
	d.mu.Unlock()
	if host == "" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return sockettest.Dialer(d.t)(ctx, host)
}

func (d *fakeDNS) client() *Client {
	return mustDial(d.t, []string{"node.test:7400"}, WithAttemptTimeout(DefaultAttemptTimeout), WithRetryTimeout(time.Hour),
		WithDialOptions(grpc.WithContextDialer(d.dial)), func(o *options) { o.lookUp = d.lookUp })
}

func TestResolver(t *testing.T) {
	for name, meanwhile := range map[string][]string{"NodeMoves": {"192.0.2.1"}, "NameIsGoneMeanwhile": nil} {
		sockettest.RunSimulated(t, name, func(t *testing.T) {
			dns, before, after := &fakeDNS{t: t}, newFakeNode(t, ok(registry.AnswerInfo{})), newFakeNode(t, ok(registry.AnswerInfo{}))
			dns.set(map[string]string{"192.0.2.1": before.addr}, "192.0.2.1")
			c := dns.client()
			mustCall(t, c, readCall)
			dns.set(nil, meanwhile...)
			before.server.Stop()
			const outage = 3 * time.Second
			time.AfterFunc(outage, func() { dns.set(map[string]string{"192.0.2.2": after.addr}, "192.0.2.2") })
			mustEndWithin(t, outage+2*time.Second, func() error { return readCall(t.Context(), c) })
		})
	}
	sockettest.RunSimulated(t, "NameAppearsLater", func(t *testing.T) {
		dns, node := &fakeDNS{t: t}, newFakeNode(t, ok(registry.AnswerInfo{}))
		outage := time.Second
		if simtime.Enabled {
			outage = 5 * time.Minute
		}
		time.AfterFunc(outage, func() { dns.set(map[string]string{"192.0.2.1": node.addr}, "192.0.2.1") })
		mustEndWithin(t, outage+2*time.Second, func() error { return readCall(t.Context(), dns.client()) })
	})
	sockettest.RunSimulated(t, "FirstAddressesAreSilent", func(t *testing.T) {
		dns, node, frozen := &fakeDNS{t: t}, newFakeNode(t, ok(registry.AnswerInfo{})), sockettest.Listen(t)
		dns.set(map[string]string{"192.0.2.2": frozen.Addr().String(), "192.0.2.4": node.addr}, "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4")
		mustEndWithin(t, time.Second, func() error { return readCall(t.Context(), dns.client()) })
	})
	sockettest.RunSimulated(t, "UnneededNameIsLookedUpRarely", func(t *testing.T) {
		dns, node := &fakeDNS{t: t}, newFakeNode(t, ok(named("internal.test:7400", 1)))
		c := mustDial(t, []string{node.addr}, func(o *options) { o.lookUp = dns.lookUp })
		for range 4 {
			mustCall(t, c, readCall)
			time.Sleep(lookupInterval)
		}
		if n := dns.lookups.Load(); n > 1 {
			t.Errorf("%d lookups, want one", n)
		}
	})
	sockettest.RunSimulated(t, "EstablishedConnectionNeedsNoLookups", func(t *testing.T) {
		dns, node := &fakeDNS{t: t}, newFakeNode(t, ok(registry.AnswerInfo{}))
		dns.set(map[string]string{"192.0.2.1": node.addr}, "192.0.2.1")
		c := dns.client()
		mustCall(t, c, readCall)
		before := dns.lookups.Load()
		time.Sleep(4 * lookupInterval)
		if after := dns.lookups.Load(); after != before {
			t.Errorf("%d lookups became %d", before, after)
		}
	})
}

// The test runs itself in a child process, because Go reads HTTPS_PROXY only once.
func TestResolver_ProxyGetsTheName(t *testing.T) {
	const childVariable = "HOLDFAST_TEST_BEHIND_PROXY"
	if os.Getenv(childVariable) != "" {
		noDNS := func(o *options) { o.lookUp = (&fakeDNS{}).lookUp }
		mustCall(t, mustDial(t, []string{"node.test:7400"}, noDNS), readCall)
		return
	}
	node, proxy, requested := newFakeNode(t, ok(registry.AnswerInfo{})), sockettest.Listen(t), make(chan string, 1)
	go func() {
		near, err := proxy.Accept()
		if err != nil {
			return
		}
		defer near.Close()
		request, err := http.ReadRequest(bufio.NewReader(near))
		if err != nil {
			return
		}
		far, err := net.Dial("tcp", node.addr)
		if err != nil {
			return
		}
		defer far.Close()
		requested <- request.Host
		io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
		go io.Copy(near, far)
		io.Copy(far, near)
	}()
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = []string{childVariable + "=1", "HTTPS_PROXY=" + proxy.Addr().String()}
	if output, err := child.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	if host := <-requested; host != "node.test:7400" {
		t.Errorf("the proxy was asked for %s", host)
	}
}

// The test runs itself in a child process, where package owndns registers a resolver before this
// package is initialized.
func TestResolver_ApplicationKeepsItsOwn(t *testing.T) {
	if os.Getenv(owndns.Variable) != "" {
		noDNS := func(o *options) { o.lookUp = (&fakeDNS{}).lookUp }
		mustCall(t, mustDial(t, []string{"node.test:7400"}, noDNS), readCall)
		return
	}
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = []string{owndns.Variable + "=" + newFakeNode(t, ok(registry.AnswerInfo{})).addr}
	if output, err := child.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
}
