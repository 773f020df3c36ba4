//go:build slow && linux

package e2e_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/calltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
	"github.com/holdfast-registry/holdfast/work"
)

// memoryCap is the most that the kernel lets the node map for its heap and stacks.
const memoryCap = 1 << 30

// cappedNode is a node with default limits, which crashes if it needs more than memoryCap.
type cappedNode struct {
	*localcluster.Node
	client *client.Client
	// anonymous has no credentials, and operator a token.
	anonymous, operator calltest.Caller
}

func startCapped(t *testing.T) *cappedNode {
	paralleltest.Await(t)
	one, err := localcluster.NewCluster(localcluster.Options{
		Binary: binary, Dir: t.TempDir(), Nodes: 1, TLS: true,
		// A node sets this soft limit by itself in a container. It is lower here, because ulimit also
		// counts the pages that the node has given back.
		Env: func(string) []string { return []string{fmt.Sprint("GOMEMLIMIT=", memoryCap/2)} },
		Place: func(string) (string, []string, error) {
			return "127.0.0.1", []string{"sh", "-c", fmt.Sprintf(`ulimit -d %d && exec "$@"`, memoryCap>>10), "sh"}, nil
		},
	})
	succeed(t, err)
	t.Cleanup(func() { one.Close() })
	succeed(t, one.Start(), one.AwaitReady(t.Context()))
	awaitFormat(t, one, fsm.NewestFormat)
	n := &cappedNode{Node: one.Node(0)}
	n.client, err = client.Dial(one.Addrs(), one.Credentials())
	succeed(t, err)
	t.Cleanup(func() { n.client.Close() })
	files, err := one.Certificate("unused", certs.RoleApp, time.Hour)
	succeed(t, err)
	secret, _, err := n.client.CreateToken(t.Context(), registry.TokenRequest{Name: "root", Role: registry.RoleOperator, TTLMs: 3_600_000})
	succeed(t, err)
	n.anonymous = calltest.Dial(t, n.Addr, n.HTTPAddr, certs.Files{CA: files.CA})
	n.operator = n.anonymous.With(secret)
	return n
}

func succeed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// flood makes a call many times at once, and returns the errors. The node must still serve afterwards.
func (n *cappedNode) flood(t *testing.T, about string, times int, call func() error) []error {
	t.Helper()
	errs := make([]error, times)
	var calling sync.WaitGroup
	for i := range times {
		calling.Go(func() { errs[i] = call() })
	}
	calling.Wait()
	if _, err := n.client.ClusterStatus(t.Context()); err != nil {
		log, _ := os.ReadFile(n.LogPath())
		t.Fatalf("after %s: %v\n%.4000s", about, err, log[max(0, bytes.Index(log, []byte("fatal error"))):])
	}
	return errs
}

// wantResponses fails unless the node has responded to each call, with one of the codes if any are given.
func wantResponses(t *testing.T, about string, errs []error, codes ...registry.Code) {
	t.Helper()
	for _, err := range errs {
		_, responded := errors.AsType[*registry.Error](err)
		code := registry.CodeOf(err)
		if err != nil && (!responded || code == registry.CodeInternal) || len(codes) > 0 && !slices.Contains(codes, code) {
			t.Errorf("%s: %.300v", about, err)
			return
		}
	}
}

func TestMemoryCap_EveryCall(t *testing.T) {
	n, ctx := startCapped(t), t.Context()
	// Once a caller has authenticated, the node no longer closes the connection for a large ReadStream.
	succeed(t, n.operator.GRPC(ctx, pb.Admin_ClusterStatus_FullMethodName, []byte{}))
	intruder := n.anonymous.With("not-a-token")
	for _, name := range slices.Sorted(maps.Keys(wire.CallNamed)) {
		call := wire.CallNamed[name]
		b := mostExpensiveBody(call.Request.Descriptor())
		about, largest := name+" full of "+b.about, bytes.Repeat(b.proto, 7)
		wantResponses(t, about, n.flood(t, about, 2, func() error { return n.operator.GRPC(ctx, call.Method, b.proto) }))
		wantResponses(t, about, n.flood(t, about, 2, func() error { return intruder.GRPC(ctx, call.Method, largest) }), registry.CodeUnauthenticated)
		if name == "SaveBackup" { // it has no HTTP route
			continue
		}
		about += " as JSON"
		wantResponses(t, about, n.flood(t, about, 2, func() error { return n.operator.HTTP(ctx, name, b.json) }))
		wantResponses(t, about, n.flood(t, about, 2, func() error { return intruder.HTTP(ctx, name, b.json) }), registry.CodeUnauthenticated)
	}
}

// TestMemoryCap_Floods sends what is expensive in another way than by its lists, from many callers at once.
func TestMemoryCap_Floods(t *testing.T) {
	n, ctx := startCapped(t), t.Context()
	const schema = `{"type": ["array", "object"]}`
	_, err := n.client.RegisterProcess(ctx, registry.ProcessRegistration{
		ID: "checked", Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: wideObject(registry.MaxJSONBytes)}, Disposition: registry.Rerunnable,
		EventTypes: []registry.ProcessEventType{{Name: "note", PayloadSchema: registry.JSON(schema)}},
	})
	succeed(t, err)
	encode := func(m proto.Message) []byte {
		encoded, err := proto.Marshal(m)
		succeed(t, err)
		return encoded
	}
	overGRPC := func(method string, request []byte, options ...grpc.CallOption) func() error {
		return func() error { return n.operator.GRPC(ctx, method, request, options...) }
	}
	overHTTP := func(name, format string, args ...any) func() error {
		text := fmt.Appendf(nil, format, args...)
		return func() error { return n.operator.HTTP(ctx, name, text) }
	}
	note := func(payload []byte) []byte {
		return encode(&pb.AppendEventRequest{ProcessId: "checked", Request: &pb.ProcessEventAppendRequest{EventType: "note", Payload: payload, Replay: &pb.Replay{Key: "once"}}})
	}
	selector := new(pb.Selector)
	for range 3000 {
		selector = &pb.Selector{Kind: &pb.Selector_Template_{Template: &pb.Selector_Template{Fields: []*pb.TemplateField{{Selector: selector}}}}}
	}
	deep := &pb.ProcessEventType{Semantics: &pb.EventSemanticsSpec{Terminal: &pb.TerminalSpec{AwaitOutput: selector}}}
	waits := &pb.JobAdvance{Waits: slices.Repeat([]*pb.JobWait{{Path: "a"}}, 25_000)}
	var carried pb.CarryRequest
	for id := range uint64(40_000) {
		carried.Calls = append(carried.Calls, &pb.CarriedCall{Id: id + 1})
	}
	pipelined := encode(&carried)

	for _, test := range []struct {
		about string
		times int
		call  func() error
	}{
		{"requests of 16 MB", 16, overGRPC(pb.Jobs_SubmitJobs_FullMethodName, bytes.Repeat([]byte{10, 0}, 8_000_000))},
		{"compressed requests", 16, overGRPC(pb.Jobs_SubmitJobs_FullMethodName, bytes.Repeat([]byte{10, 0}, 8_000_000), grpc.UseCompressor(gzip.Name))},
		{"lists that are just short enough to be decoded", 300, overGRPC(pb.Jobs_SubmitJobs_FullMethodName, bytes.Repeat([]byte{10, 0}, 25_000))},
		{"the same in JSON", 32, overHTTP("SubmitJobs", `{"jobs":%s}`, longArray("{}", 75_000))},
		{"the most jobs that a few bytes submit", 64, overGRPC(pb.Jobs_SubmitJobs_FullMethodName, encode(&pb.SubmitJobsRequest{Jobs: slices.Repeat([]*pb.JobSpec{{Kind: "a", Id: "a"}}, 1000)}))},
		{"the most waits", 32, overGRPC(pb.Jobs_AdvanceJobs_FullMethodName, encode(&pb.AdvanceJobsRequest{Attempts: slices.Repeat([]*pb.JobAdvance{waits}, 16)}))},
		{"deep selectors", 300, overGRPC(pb.Registry_UpdateProcess_FullMethodName, encode(&pb.UpdateProcessRequest{EventTypes: []*pb.ProcessEventType{deep}}))},
		{"payloads with many fields", 64, overGRPC(pb.Registry_AppendEvent_FullMethodName, note(fmt.Appendf(nil, `{%s"":0}`, strings.Repeat(`"":0,`, 200_000))))},
		{"payloads with many objects", 64, overGRPC(pb.Registry_AppendEvent_FullMethodName, note(longArray(`{"":0}`, registry.MaxJSONBytes)))},
		{"registrations with many fields", 16, overHTTP("RegisterProcess", `{"registration":{%s"":0}}`, strings.Repeat(`"":0,`, 800_000))},
		{"registrations with many keys", 16, overHTTP("RegisterProcess", `{"registration":{"limit_keys":%s}}`, longArray(`""`, 2*filler))},
		{"registrations with many labels", 16, overHTTP("UpdateProcess", `{"policy":{"labels":%s}}`, wideObject(2*filler))},
		{"invalid UTF-8 deep inside", 16, overHTTP("GetJob", `%s"%s"%s`, strings.Repeat(`{"a":`, 9000), strings.Repeat("\xff", filler), strings.Repeat("}", 9000))},
		{"pipelines full of calls", 16, func() error {
			stream, err := n.operator.Open(ctx, pb.Pipeline_Carry_FullMethodName, pipelined)
			for err == nil {
				err = stream.RecvMsg(nil)
			}
			return nil // a pipeline always ends with an error, if only io.EOF
		}},
	} {
		wantResponses(t, test.about, n.flood(t, test.about, test.times, test.call))
	}

	t.Run("responses that are never read", func(t *testing.T) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		n.flood(t, t.Name(), 2000, func() error {
			stream, err := n.operator.Open(ctx, pb.Registry_GetProcess_FullMethodName, &pb.GetProcessRequest{ProcessId: "checked"})
			if err == nil {
				_, err = stream.Header()
			}
			return err
		})
	})

	t.Run("watches that are never read", func(t *testing.T) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		_, err := n.client.AppendEvent(ctx, "checked", registry.ProcessEventAppendRequest{EventType: "note", Payload: wideObject(registry.MaxJSONBytes)}, nil)
		succeed(t, err)
		watch := &pb.WatchEventsRequest{Add: []*pb.EventWatch{{Id: 1, ProcessId: "checked", Credit: 4}, {Id: 2, ProcessId: "checked", Credit: 4}}}
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+n.operator.Token)
		n.flood(t, t.Name(), 900, func() error {
			stream, err := pb.NewWatchesClient(n.operator.Conn).WatchEvents(ctx)
			if err == nil {
				err = stream.Send(watch)
			}
			if err == nil {
				_, err = stream.Header()
			}
			return err
		})
	})

	t.Run("headers that never end", func(t *testing.T) {
		header := []byte("GET /healthz HTTP/1.1\r\n")
		for i := 0; len(header) < 1_000_000; i++ {
			header = fmt.Appendf(header, "%x:\r\n", i)
		}
		n.flood(t, t.Name(), 150, func() error {
			conn, err := tls.Dial("tcp", n.HTTPAddr, n.operator.Web.Transport.(*http.Transport).TLSClientConfig)
			if err != nil {
				return err
			}
			defer conn.Close()
			if _, err = conn.Write(header); err == nil {
				_, err = conn.Read(make([]byte, 1)) // until the node gives up
			}
			return err
		})
	})

	t.Run("reads of a long journal", func(t *testing.T) {
		_, err := work.Submit(ctx, n.client, "chat", nil, work.ID("long"))
		succeed(t, err)
		lease, err := n.client.Claim(ctx, "long", client.LocalOwner("test"), time.Hour)
		succeed(t, err)
		for first := 0; first < 50_000; first += registry.MaxAppends {
			appends := make([]registry.EventAppend, registry.MaxAppends)
			for i := range appends {
				appends[i] = registry.EventAppend{ProcessID: "long", Fence: *lease.Fence(), EventType: work.EventProgress, Payload: registry.JSON("1"), ReplayKey: fmt.Sprint(first + i)}
			}
			_, err = n.client.AppendEvents(ctx, appends)
			succeed(t, err)
		}
		wantResponses(t, t.Name(), n.flood(t, t.Name(), 64, overGRPC(pb.Jobs_GetJob_FullMethodName, encode(&pb.GetJobRequest{JobId: "long"}))), 0)
	})
}
