package transport

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/calltest"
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
func serveWithTLS(t *testing.T, config ServerConfig) calltest.Caller {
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
	return calltest.Dial(t, node.address(), "", certs.Files{CA: files.CA})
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
	b := newBudget("requests", 160)
	var releases []func()
	charge := func(p payer, bytes int, admitted bool) {
		t.Helper()
		release, refused := b.charge(p, bytes)
		if (refused == nil) != admitted {
			t.Fatalf("%d bytes for %v: %v", bytes, p, refused)
		}
		if admitted {
			releases = append(releases, release, release)
		}
	}
	releaseAll := func() {
		for _, release := range releases {
			release()
		}
		if b.all != 0 || len(b.byCaller) != 0 {
			t.Fatalf("%d bytes are left for %v", b.all, b.byCaller)
		}
	}
	charge(payer{name: "greedy"}, 1000, true)
	charge(payer{name: "greedy"}, 1, false)
	charge(payer{name: "other"}, 41, false)
	charge(payer{name: "other"}, 40, true)
	charge(payer{name: "third"}, 1, false)
	releaseAll()

	for i := range sessionShare {
		session := payer{name: strconv.Itoa(i), session: true}
		charge(session, 1000, true)
		charge(session, 1, false)
	}
	charge(payer{name: "one more", session: true}, 1, false)
	charge(payer{name: "app"}, 40, true)
	releaseAll()
}

func TestIncoming_ChargesWhatTemplatesOmit(t *testing.T) {
	const templateBytes, similar = 10_000, 50
	template := &pb.ProcessRegistration{Id: "first", EnvRef: new(string(make([]byte, templateBytes)))}
	batch := &pb.BatchRequest{Operations: []*pb.BatchOperation{{Operation: &pb.BatchOperation_RegisterProcess{RegisterProcess: &pb.RegisterProcessRequest{Registration: template}}}}}
	for range similar {
		batch.Operations = append(batch.Operations, &pb.BatchOperation{Operation: &pb.BatchOperation_RegisterSimilar{RegisterSimilar: &pb.SimilarRegistration{Id: "next"}}})
	}
	encoded, err := proto.Marshal(batch)
	in := &incoming{ctx: t.Context(), calls: new(calls), message: new(pb.BatchRequest), maxBytes: len(encoded), exempt: smallMessage, budget: newBudget("requests", 1<<20)}
	if err := errors.Join(err, in.decode(encoded)); err != nil || in.budget.all < similar*templateBytes {
		t.Errorf("%d bytes are charged: %v", in.budget.all, err)
	}
}

// awaitCharged waits until a budget is in use, or until it is not.
func awaitCharged(t *testing.T, b *budget, want bool) {
	t.Helper()
	for ctx := within(t); ; runtime.GC() {
		b.mu.Lock()
		all := b.all
		b.mu.Unlock()
		if all > 0 == want {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("%s take %d bytes", b.what, all)
		}
	}
}

func TestReceiving_SecondMessage(t *testing.T) {
	server, addr := serveConfig(t, ServerConfig{Backend: newFake("n1", true)})
	stream, err := newCallTo(t, addr).NewStream(within(t), &grpc.StreamDesc{ClientStreams: true}, pb.Registry_GetProcess_FullMethodName)
	if err != nil {
		t.Fatal(err)
	}
	request := &pb.GetProcessRequest{ProcessId: strings.Repeat("x", 100_000)}
	if err := errors.Join(stream.SendMsg(request), stream.SendMsg(request), stream.CloseSend()); err != nil {
		t.Fatal(err)
	}
	if err := stream.RecvMsg(new(pb.GetProcessResponse)); status.Code(err) != codes.Internal {
		t.Errorf("the call ended with %v", err)
	}
	awaitCharged(t, server.calls.requests, false)
}

// largeRecords responds with a megabyte that gzip cannot shrink.
type largeRecords struct{ *fakeBackend }

func (largeRecords) GetProcess(context.Context, string) (record registry.ProcessRecord, err error) {
	record.Input = registry.ProcessInput{Kind: registry.InputExternal, Metadata: make([]byte, 1<<20)}
	_, err = rand.Read(record.Input.Metadata)
	return record, err
}

// TestChargeResponse has no Listener, so its connections are like those of peers.
func TestChargeResponse(t *testing.T) {
	server, addr := serveConfig(t, ServerConfig{Backend: largeRecords{newFake("n1", true)}})
	request := &pb.GetProcessRequest{ProcessId: "p"}
	for _, to := range []*callTo{newCallTo(t, addr), newCarriedTo(t, addr, newFake("n1", true))} {
		if _, err := to.registry().GetProcess(within(t), request); err != nil {
			t.Fatal(err)
		}
		awaitCharged(t, server.calls.responses, false)
	}
	for _, compressor := range []string{"", gzip.Name} {
		to := newCallTo(t, addr, grpc.WithInitialWindowSize(requestWindow), grpc.WithDefaultCallOptions(grpc.UseCompressor(compressor)))
		stream, err := to.NewStream(within(t), new(grpc.StreamDesc), pb.Registry_GetProcess_FullMethodName)
		if err == nil {
			err = stream.SendMsg(request)
		}
		if err != nil {
			t.Fatal(err)
		}
		_, _ = stream.Header() // the response has begun, and is never read
		// By the end of another call, gRPC has had the time to compress the first response.
		if _, err := to.registry().GetProcess(within(t), request); err != nil {
			t.Fatal(err)
		}
		awaitCharged(t, server.calls.responses, true)
		to.Close()
		awaitCharged(t, server.calls.responses, false)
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
