package node_test

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestAnotherCATakesOver: both count for a while, and connections that rest on the
// old one end when it is taken out.
func TestAnotherCATakesOver(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	s := startSecuredWithElections(t, 3, time.Hour)
	ctx := t.Context()
	old := s.dial(t, 0, s.with(t, "old", certs.RoleOperator))
	if _, err := old.ClusterStatus(ctx); err != nil {
		t.Fatal(err)
	}
	next, err := certs.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	before := s.authority.Pair().Cert
	rewrite := func(path string, content []byte) {
		t.Helper()
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	rewrite(s.file("ca"), append(slices.Clone(before), next.Pair().Cert...))
	s.authority = next
	for _, peer := range s.Peers {
		pair, err := next.Issue(certs.Subject{Name: peer.ID, Role: certs.RoleNode}, []string{"127.0.0.1"}, time.Hour)
		if err == nil {
			err = pair.Replace(s.file(peer.ID), s.file(peer.ID+"-key"))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	fresh := s.with(t, "new", certs.RoleOperator)
	await := func(what string, holds func() bool) {
		t.Helper()
		for began := time.Now(); !holds(); time.Sleep(50 * time.Millisecond) {
			if time.Since(began) > nodetest.Patience {
				t.Fatal(what)
			}
		}
	}
	// A node that has not loaded both CAs would reject the file with only the new one.
	for i, peer := range s.Peers {
		await("the new CA does not count on "+peer.ID, func() bool {
			_, err := s.dial(t, i, fresh).ClusterStatus(ctx)
			return err == nil
		})
	}
	if _, err := old.ClusterStatus(ctx); err != nil {
		t.Errorf("the old CA does not count any more: %v", err)
	}
	rewrite(s.file("ca"), next.Pair().Cert)
	await("a connection goes on that rests on the old CA", func() bool {
		_, err := old.ClusterStatus(ctx)
		return err != nil
	})
	// Nodes too have new connections, and a majority.
	if _, err := s.dial(t, 0, fresh).RegisterProcess(ctx, registration("p")); err != nil {
		t.Error(err)
	}
}

// TestRunningNodesTakeUpRenewedCertificates after all had ended.
func TestRunningNodesTakeUpRenewedCertificates(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	s := startSecuredWithElections(t, 3, 10*time.Second)
	c := s.dial(t, 0, s.with(t, "mail", certs.RoleApp), client.WithRetryTimeout(0))
	await := func(works bool) {
		t.Helper()
		for i, began := 0, time.Now(); ; i++ {
			_, err := c.RegisterProcess(t.Context(), registration(fmt.Sprint("p", works, i)))
			if (err == nil) == works {
				return
			}
			if time.Since(began) > nodetest.Patience {
				t.Fatalf("writes do not end, or do not begin again: %v", err)
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
	await(true)
	await(false)
	for _, peer := range s.Peers {
		pair, err := s.authority.Issue(certs.Subject{Name: peer.ID, Role: certs.RoleNode}, []string{"127.0.0.1"}, time.Hour)
		if err == nil {
			err = pair.Replace(s.file(peer.ID), s.file(peer.ID+"-key"))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	await(true)
}

// TestACallerOutlivesHisCertificate: it is renewed while he works, and no call of his
// fails when the earlier one ends, though nothing is tried again.
func TestACallerOutlivesHisCertificate(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	s := startSecured(t, 1)
	s.AwaitLeader()
	ctx := t.Context()
	files := s.issue(t, "worker", certs.RoleApp)
	const life = 4 * time.Second
	renew := func(life time.Duration) {
		t.Helper()
		pair, err := s.authority.Issue(certs.Subject{Name: "worker", Role: certs.RoleApp}, nil, life)
		if err == nil {
			err = pair.Replace(files.Cert, files.Key)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	renew(life)
	ends := time.Now().Add(life)
	source, err := certs.Open(files)
	if err != nil {
		t.Fatal(err)
	}
	keptAlive := &http.Client{Transport: &http.Transport{DialTLSContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		return (&tls.Dialer{Config: source.ClientTLS()}).DialContext(ctx, network, addr)
	}}}
	defer keptAlive.CloseIdleConnections()
	c := s.dial(t, 0, client.WithTLS(client.TLSFiles(files)), client.WithRetryTimeout(0))
	calls := map[string]func() error{
		"gRPC": func() error {
			_, err := c.RegisterProcess(ctx, registration("p"))
			return err
		},
		"HTTP": func() error {
			response, err := keptAlive.Post("https://"+s.Nodes[0].HTTPAddr()+"/api/v1/GetProcess", "application/json", strings.NewReader(`{"process_id":"p"}`))
			if err != nil {
				return err
			}
			defer response.Body.Close()
			body, err := io.ReadAll(response.Body)
			if err == nil && response.StatusCode != http.StatusOK {
				err = fmt.Errorf("%s: %s", response.Status, body)
			}
			return err
		},
	}
	if err := calls["gRPC"](); err != nil {
		t.Fatal(err)
	}
	var callers sync.WaitGroup
	renewed := make(chan struct{})
	for name, call := range calls {
		if err := call(); err != nil {
			t.Fatal(name, err)
		}
		callers.Go(func() {
			<-renewed
			for time.Since(ends) < 2*time.Second {
				if err := call(); err != nil {
					t.Errorf("%s, %v after the end of the certificate: %v", name, time.Since(ends), err)
					return
				}
				time.Sleep(5 * time.Millisecond)
			}
		})
	}
	watched := make(chan error, 1)
	go func() {
		_, err := c.AwaitTerminal(ctx, "p")
		watched <- err
	}()
	renew(time.Hour)
	close(renewed)
	callers.Wait()
	if _, err := c.CompleteProcess(ctx, "p", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil); err != nil {
		t.Error(err)
	}
	select {
	case err := <-watched:
		if err != nil {
			t.Errorf("a watch ended with the certificate: %v", err)
		}
	case <-time.After(nodetest.Patience):
		t.Error("a watch hears no more")
	}
}

// predate has a certificate begin so long ago, as one does that ends soon.
func (s *secured) predate(t *testing.T, files certs.Files, ago time.Duration) {
	t.Helper()
	ca, err := tls.X509KeyPair(s.authority.Pair().Cert, s.authority.Pair().Key)
	if err != nil {
		t.Fatal(err)
	}
	own, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}
	own.Leaf.NotBefore = time.Now().Add(-ago)
	signed, err := x509.CreateCertificate(rand.Reader, own.Leaf, ca.Leaf, own.Leaf.PublicKey, ca.PrivateKey)
	if err == nil {
		err = os.WriteFile(files.Cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed}), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestWhatHasToBeRenewedIsFound in time: a client's certificate, a token, and the files of
// another node's certificate.
func TestWhatHasToBeRenewedIsFound(t *testing.T) {
	t.Parallel()
	s := startSecured(t, 1)
	s.AwaitLeader()
	ctx := t.Context()
	operator := s.dial(t, 0, s.with(t, "ann", certs.RoleOperator))
	looks, _, err := operator.CreateToken(ctx, registry.TokenRequest{Name: "prometheus", Role: registry.RoleObserver, TTLMs: 600_000})
	if err != nil {
		t.Fatal(err)
	}
	worker := s.issue(t, "worker", certs.RoleApp)
	s.predate(t, worker, 90*24*time.Hour)
	if status, err := s.dial(t, 0, client.WithTLS(client.TLSFiles(worker))).ClusterStatus(ctx); err != nil || status.Members[0].Credentials != nil {
		t.Fatalf("a worker sees who else there is: %+v, %v", status, err)
	}
	other := s.issue(t, "n2", certs.RoleNode)
	for from, to := range map[string]string{other.Cert: s.file("n1"), other.Key: s.file("n1-key")} {
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	wanted := []string{`n1.pem: it is for "n2"`, "the certificate of client worker expires"}
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		status, err := operator.ClusterStatus(ctx)
		if err != nil {
			t.Fatal(err)
		}
		found := fmt.Sprint(status.Findings)
		if !slices.ContainsFunc(wanted, func(text string) bool { return !strings.Contains(found, text) }) {
			break
		}
		if time.Since(began) > nodetest.Patience {
			t.Fatalf("%q are not all in %s", wanted, found)
		}
	}
	_, metrics := s.get(t, 0, "/metrics", looks)
	for _, series := range []string{`kind="token",name="prometheus"`, `kind="node",name="n1"`, `kind="client",name="worker"`, `kind="ca",name="Holdfast CA`} {
		if !strings.Contains(metrics, "holdfast_credential_renew_timestamp_seconds{"+series) {
			t.Errorf("no metric has %s", series)
		}
	}
}
