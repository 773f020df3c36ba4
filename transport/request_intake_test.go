package transport

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/rawcall"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// slowCallers knows the token "known", and blocks in CatchUp until the test lets it return.
type slowCallers struct{ catching, caughtUp chan struct{} }

func (slowCallers) TokenOf(secret string) *registry.Token {
	if secret != "known" {
		return nil
	}
	return &registry.Token{Name: secret, Role: registry.RoleApp}
}

func (c slowCallers) CatchUp(context.Context) error {
	c.catching <- struct{}{}
	<-c.caughtUp
	return nil
}

// serveWithTLS returns a caller without credentials.
func serveWithTLS(t *testing.T, config ServerConfig) rawcall.Caller {
	dir := t.TempDir()
	files := certs.Files{CA: filepath.Join(dir, "ca"), Cert: filepath.Join(dir, "n1"), Key: filepath.Join(dir, "n1-key")}
	authority, err := certs.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	pair, err := authority.Issue(certs.Subject{Name: "n1", Role: certs.RoleNode}, []string{"127.0.0.1"}, time.Hour)
	if err == nil {
		err = errors.Join(authority.Pair().Create(files.CA, filepath.Join(dir, "ca-key")), pair.Create(files.Cert, files.Key))
	}
	if err == nil {
		config.Certificates, err = certs.Open(files)
	}
	if err != nil {
		t.Fatal(err)
	}
	node, server := newTestNode(t, "n1", func(c *Config) { c.Certificates = config.Certificates }), NewServer(config)
	go server.Serve(node.Public())
	t.Cleanup(server.Stop)
	return rawcall.Dial(t, node.address(), "", certs.Files{CA: files.CA})
}

func TestPreflight_DoesNotBlockTheConnection(t *testing.T) {
	callers, metrics := slowCallers{make(chan struct{}), make(chan struct{})}, NewMetrics()
	caller := serveWithTLS(t, ServerConfig{Backend: newFake("n1", true), Callers: callers, Metrics: metrics})
	call := func(token string, size int) error {
		return caller.With(token).GRPC(within(t), pb.Registry_GetProcess_FullMethodName, &pb.GetProcessRequest{ProcessId: strings.Repeat("x", size)})
	}
	waited := make(chan error)
	go func() { waited <- call("unknown", 15<<20) }()
	<-callers.catching
	if err := call("known", 1<<20); err != nil {
		t.Errorf("while another call's token is being verified: %v", err)
	}
	close(callers.caughtUp)
	if err := <-waited; registry.CodeOf(err) != registry.CodeUnauthenticated {
		t.Errorf("the unknown token: %v", err)
	}
	labels := map[string]string{"server": "public", "method": pb.Registry_GetProcess_FullMethodName[1:], "code": "Unauthenticated"}
	if n := measured(t, metrics, "holdfast_grpc_calls_total", labels); n != 1 {
		t.Errorf("the rejection was counted %v times", n)
	}
}

func TestReceiving_Gzip(t *testing.T) {
	_, addr := serveConfig(t, ServerConfig{Backend: newFake("n1", true)})
	to := newCallTo(t, addr, grpc.WithDefaultCallOptions(grpc.UseCompressor(gzip.Name)))
	for _, size := range []int{0, 10, 1 << 20} {
		if _, err := to.registry().GetProcess(within(t), &pb.GetProcessRequest{ProcessId: strings.Repeat("x", size)}); err != nil {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
	_, err := to.registry().GetProcess(within(t), &pb.GetProcessRequest{ProcessId: strings.Repeat("x", registry.MaxRequestBytes)})
	if e := refused(t, err); e.Code != registry.CodeTooLarge {
		t.Errorf("too many bytes: %v", e)
	}
}

func TestReceiving_ChargesTheDecodedSize(t *testing.T) {
	backend := newFake("n1", true)
	_, addr := serveConfig(t, ServerConfig{Backend: backend, Limits: Limits{RequestBytes: registry.MaxRequestBytes}})
	to := newCallTo(t, addr)
	arrived, answer := make(chan struct{}), make(chan struct{})
	backend.set(nil, func(context.Context) {
		close(arrived)
		<-answer
	})
	// It has 300 kB, and takes more than the whole budget once it is decoded.
	call := func() error {
		_, err := to.registry().TransferHandleGrants(within(t), &pb.TransferHandleGrantsRequest{From: new(pb.SessionScope), To: new(pb.SessionScope), ProcessIds: make([]string, 150_000)})
		return err
	}
	first := make(chan error)
	go func() { first <- call() }()
	<-arrived
	if e := refused(t, call()); e.Code != registry.CodeOverloaded {
		t.Errorf("the second call: %v", e)
	}
	close(answer)
	if err := <-first; err != nil {
		t.Errorf("the first call: %v", err)
	}
}

func TestBudget_LeavesRoomForOthers(t *testing.T) {
	b := newBudget("requests", 100)
	release, _ := b.charge("greedy", 1000)
	for i, test := range []struct {
		caller   string
		bytes    int
		admitted bool
	}{{"greedy", 1, false}, {"other", 26, false}, {"other", 25, true}, {"third", 1, false}} {
		if _, refused := b.charge(test.caller, test.bytes); (refused == nil) != test.admitted {
			t.Errorf("charge %d: %v", i, refused)
		}
	}
	release()
	release()
	if b.all != 25 || len(b.byCaller) != 1 {
		t.Errorf("%d bytes are charged to %v", b.all, b.byCaller)
	}
}

func TestTokenRead_KeepsAnAnonymousConnectionOpen(t *testing.T) {
	all := newClients(Limits{}.Filled(), NewMetrics(), slog.New(slog.DiscardHandler))
	all.identified = true
	conn, _ := all.admit(&bytesConn{})
	end := conn.beginTokenRead()
	conn.cutIfAnonymous()
	end(true)
	conn.cutIfAnonymous()
	select {
	case <-conn.done:
		t.Error("the connection was closed")
	default:
	}
}
