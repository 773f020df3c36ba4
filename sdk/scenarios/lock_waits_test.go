//go:build linux && slow

package scenarios

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestLockWaits checks the rules that the waiters of all languages share.
func TestLockWaits(t *testing.T) {
	t.Parallel()
	network := faultnet.NewProxy()
	t.Cleanup(func() { _ = network.Close() })
	d := newDeployment(t, localcluster.Options{Nodes: 1, Front: network.Front})
	node := d.awaitLeader(d.cluster.Nodes())
	// A Go client would otherwise leave its proxy for the advertised address.
	setCut(t, network, atAdvertisedAddress, node.ID, true)

	cases := map[string]func(*lockWait){
		"late grant is valid":     (*lockWait).keepsValidGrant,
		"late grant has expired":  (*lockWait).rejectsExpiredGrant,
		"late grant was released": (*lockWait).rejectsReleasedGrant,
		"nested":                  (*lockWait).rejectsNestedWait,
	}
	tests := make(map[string]func(*testing.T))
	for _, language := range languageNames() {
		for name, run := range cases {
			tests[language+"/"+name] = func(t *testing.T) {
				own := *d
				own.t = t
				run(&lockWait{deployment: &own, node: node, language: language, name: "locks/" + rand.Text()})
			}
		}
	}
	concurrently(t, len(tests), tests)
}

// lockWait is one caller's wait for a lock of its own.
type lockWait struct {
	*deployment
	node           *localcluster.Node
	language, name string
	caller         *clientProcess
	// granted is the lease whose response is delayed until deliver is called.
	granted registry.ProcessLease
	deliver func()
}

func (w *lockWait) keepsValidGrant() {
	w.delayGrant()
	w.deliver()
	if held := w.awaitBlock(); held.FencingToken != w.granted.FencingToken {
		w.t.Errorf("the caller has the lease %+v, want %+v", held, w.granted)
	}
}

func (w *lockWait) rejectsExpiredGrant() {
	w.delayGrant()
	w.waitsForRival()
}

// rejectsReleasedGrant delivers a grant that its caller's clock would still trust. Only a renewal can
// reveal the loss.
func (w *lockWait) rejectsReleasedGrant() {
	w.delayGrant()
	completion := registry.ProcessLeaseCompletion{ProcessID: w.name, LeaseToken: w.granted.LeaseToken}
	check(w.t, w.client.CompleteProcessLease(w.t.Context(), completion))
	w.waitsForRival()
}

func (w *lockWait) rejectsNestedWait() {
	w.useAddresses([]string{w.node.Bind}, []string{w.node.HTTPAddr})
	w.caller = w.startCaller(w.language, "nest", w.name)
	receive(w.t, w.caller.exited, "the caller has exited")
	if w.caller.exitErr == nil || !strings.Contains(w.caller.output.String(), "a lock is not reentrant") {
		w.t.Errorf("the caller has exited with %v, want the error for a nested wait", w.caller.exitErr)
	}
}

// delayGrant starts the caller, and returns when its grant is a third of the TTL old.
func (w *lockWait) delayGrant() {
	sent, delivered := make(chan struct{}), make(chan struct{})
	noteSent := sync.OnceFunc(func() { close(sent) })
	w.deliver = sync.OnceFunc(func() { close(delivered) })
	w.t.Cleanup(w.deliver)
	// The lock is free, so the first response that names it is the grant.
	inspect := func(response []byte) {
		if bytes.Contains(response, []byte(w.name)) {
			noteSent()
			<-delivered
		}
	}
	w.useAddresses([]string{inspectResponses(w.t, w.node.Bind, inspect)}, []string{inspectResponses(w.t, w.node.HTTPAddr, inspect)})
	w.caller = w.startCaller(w.language, "hold", w.name)
	receive(w.t, sent, "the lock is granted")
	w.granted = w.lease()
	time.Sleep(holdTTL/3 + 50*time.Millisecond) // Node.js reads its clock in steps of 10 ms
}

// waitsForRival delivers the grant once a rival has the lock.
func (w *lockWait) waitsForRival() {
	t := w.t
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	rival, err := client.Lock(ctx, w.client, w.name, time.Minute)
	check(t, err)
	w.deliver()
	nodetest.Eventually(t, "the caller waits again", func() error {
		if len(w.caller.reported()) > 0 {
			t.Fatal("the caller's block has started beside the rival")
		}
		page, err := w.client.ListLocks(ctx, registry.LockFilter{Name: w.name}, registry.PageRequest{})
		if err == nil && page.Items[0].WaiterCount == 0 {
			err = fmt.Errorf("the lock has no waiter: %+v", page.Items[0])
		}
		return err
	})
	check(t, rival.Release(ctx))
	held := w.awaitBlock()
	if held.FencingToken <= rival.Fence().FencingToken || !held.Owner.SameIncarnation(w.granted.Owner) {
		t.Errorf("the caller has the lease %+v, want a new one for the incarnation of %+v", held, w.granted)
	}
}

// awaitBlock returns the lease under which the caller's block runs, and lets the block end.
func (w *lockWait) awaitBlock() registry.ProcessLease {
	ctx, cancel := context.WithTimeout(w.t.Context(), nodetest.Patience)
	defer cancel()
	_, err := w.caller.awaitReport(ctx, 1)
	check(w.t, err)
	held := w.lease()
	check(w.t, w.caller.stdin.Close())
	_, err = w.caller.awaitExit(ctx)
	check(w.t, err)
	return held
}

func (w *lockWait) lease() registry.ProcessLease {
	lease, err := w.client.GetProcessLease(w.t.Context(), w.name)
	check(w.t, err)
	if lease == nil {
		w.t.Fatal("the lock has no lease")
	}
	return *lease
}

// inspectResponses starts a TCP proxy, which passes the backend's bytes on once inspect has returned.
// It returns the proxy's address.
func inspectResponses(t *testing.T, backend string, inspect func([]byte)) string {
	return serveTCP(t, "127.0.0.1:0", func(conn net.Conn) { go splice(inspectedConn{conn, inspect}, backend) })
}

type inspectedConn struct {
	net.Conn
	inspect func([]byte)
}

func (c inspectedConn) Write(data []byte) (int, error) {
	c.inspect(data)
	return c.Conn.Write(data)
}
