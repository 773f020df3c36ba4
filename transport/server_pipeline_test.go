package transport

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/pipeline"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// newCarriedTo connects to a server and makes calls until one of them goes in a
// pipeline, as most do from then on.
func newCarriedTo(t *testing.T, addr string, backend *fakeBackend) *callTo {
	t.Helper()
	var alone atomic.Int64
	shorten := func(ctx context.Context, method string, request, answer any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		ctx, cancel := context.WithTimeout(ctx, patience/4)
		defer cancel()
		return invoke(ctx, method, request, answer, conn, options...)
	}
	count := func(ctx context.Context, method string, request, answer any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		alone.Add(1)
		return invoke(ctx, method, request, answer, conn, options...)
	}
	to := newCallTo(t, addr, grpc.WithChainUnaryInterceptor(shorten), pipeline.Option(), grpc.WithChainUnaryInterceptor(count))
	for ctx := within(t); ; {
		before := alone.Load()
		if _, err := to.registry().DurabilityTier(ctx, &pb.DurabilityTierRequest{}); err != nil {
			t.Fatal(err)
		}
		if alone.Load() == before {
			backend.taken()
			return to
		}
	}
}

func TestCallsInAPipelineAreCountedByTheirMethods(t *testing.T) {
	backend, metrics := newFake("n1", true), NewMetrics()
	_, addr := serveConfig(t, ServerConfig{Backend: backend, Metrics: metrics})
	to := newCarriedTo(t, addr, backend)
	if _, err := to.registry().GetProcess(within(t), &pb.GetProcessRequest{ProcessId: "p"}); err != nil {
		t.Fatal(err)
	}
	labels := map[string]string{"server": "public", "method": pb.Registry_GetProcess_FullMethodName[1:], "code": "OK"}
	if n := measured(t, metrics, "holdfast_grpc_calls_total", labels); n != 1 {
		t.Errorf("one call was counted %v times", n)
	}
}

// openPipeline opens the stream of a pipeline.
func openPipeline(t *testing.T, addr string) pb.Pipeline_CarryClient {
	t.Helper()
	stream, err := pb.NewPipelineClient(newCallTo(t, addr)).Carry(within(t))
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

func TestCallsInAPipelineCountToTheLimits(t *testing.T) {
	sockettest.Simulate(t, func(t *testing.T) {
		node, backend := serveClients(t, Limits{Calls: 6})
		to := newCarriedTo(t, node.address(), backend)
		arrived, answer := make(chan struct{}), make(chan struct{})
		backend.set(nil, func(context.Context) {
			arrived <- struct{}{}
			<-answer
		})
		call := func() error {
			_, err := to.registry().GetProcess(within(t), &pb.GetProcessRequest{ProcessId: "p"})
			return err
		}
		answers := make(chan error, 2)
		for range cap(answers) {
			go func() { answers <- call() }()
			<-arrived
		}
		// The stream is a call too.
		if e := refused(t, call()); e.Code != registry.CodeOverloaded || e.Fields.Field != "calls" || *e.Fields.Value != 4 {
			t.Errorf("a third call: %+v", e)
		}
		close(answer)
		for range cap(answers) {
			if err := <-answers; err != nil {
				t.Error(err)
			}
		}
	})
}

// Goroutines for these calls would pile up behind any stalled lock, and would respond out of order.
func TestPipeline_RejectsExcessCallsWithoutGoroutines(t *testing.T) {
	node, _ := serveClients(t, Limits{Calls: 2}) // the stream takes the caller's share
	stream := openPipeline(t, node.address())
	const calls = 10_000
	var flood pb.CarryRequest
	for id := range uint64(calls) {
		flood.Calls = append(flood.Calls, &pb.CarriedCall{Id: id + 1})
	}
	if err := stream.Send(&flood); err != nil {
		t.Fatal(err)
	}
	for next := uint64(1); next <= calls; {
		message, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		for _, response := range message.Answers {
			if response.Id != next || wire.ErrorFromPB(response.Error).Code != registry.CodeOverloaded {
				t.Fatalf("response %d is %v, want Overloaded", next, response)
			}
			next++
		}
	}
}

// TestALongMessageOfAPipelineIsNotDecoded: a million small calls have room in it.
func TestALongMessageOfAPipelineIsNotDecoded(t *testing.T) {
	_, addr := serveConfig(t, ServerConfig{Backend: newFake("n1", true)})
	stream := openPipeline(t, addr)
	if err := stream.Send(&pb.CarryRequest{Calls: make([]*pb.CarriedCall, pipeline.MaxMessageBytes)}); err != nil {
		t.Fatal(err)
	}
	_, err := stream.Recv()
	mustFailWith(t, err, "more than the 262144 allowed")
}

// TestADrainAnswersCallsInAPipeline has one that ends with its context only, and one
// that comes when the node takes no more.
func TestADrainAnswersCallsInAPipeline(t *testing.T) {
	backend, begun := newFake("n1", true), make(chan struct{})
	server, addr := serveConfig(t, ServerConfig{Backend: backend})
	to := newCarriedTo(t, addr, backend)
	backend.set(registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "it may have happened"), func(ctx context.Context) {
		close(begun)
		<-ctx.Done()
	})
	answered := make(chan error, 1)
	go func() {
		_, err := to.registry().AckWake(within(t), &pb.AckWakeRequest{ProcessId: "p"})
		answered <- err
	}()
	<-begun
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	server.Drain(ctx)
	if e := refused(t, <-answered); e.Code != registry.CodeOutcomeUnknown {
		t.Errorf("the call under way: %v", e)
	}
	if _, err := to.registry().AckWake(within(t), &pb.AckWakeRequest{ProcessId: "p"}); err == nil {
		t.Error("a later call was answered")
	}
	if calls := backend.taken(); len(calls) != 1 {
		t.Errorf("the backend got %d calls", len(calls))
	}
}

// TestTheNodeGivesUpAfterTheCaller: a node that answers a moment before the deadline
// would look alive to a caller that waited for it in vain.
func TestTheNodeGivesUpAfterTheCaller(t *testing.T) {
	sockettest.Simulate(t, func(t *testing.T) {
		backend := newFake("n1", true)
		_, addr := serveConfig(t, ServerConfig{Backend: backend})
		to := newCarriedTo(t, addr, backend)
		backend.set(registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "the time is up"), func(ctx context.Context) { <-ctx.Done() })
		for i := range 20 {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond+time.Duration(i)*50*time.Microsecond)
			_, err := to.registry().GetProcess(ctx, &pb.GetProcessRequest{ProcessId: "p"})
			cancel()
			if status.Code(err) != codes.DeadlineExceeded {
				t.Errorf("the node answered first: %v", err)
			}
		}
	})
}

// TestWhatAPipelineDoesNotCarry sends calls that the client sends by themselves, and one
// of a later version.
func TestWhatAPipelineDoesNotCarry(t *testing.T) {
	_, addr := serveConfig(t, ServerConfig{Backend: newFake("n1", true)})
	stream := openPipeline(t, addr)
	for i, test := range []struct {
		method string
		want   registry.Code
	}{
		{pb.Registry_ListProcesses_FullMethodName, registry.CodeInvalidArgument},
		{"/holdfast.v1.Registry/InventProcess", registry.CodeUnsupported},
	} {
		if err := stream.Send(&pb.CarryRequest{Calls: []*pb.CarriedCall{{Id: uint64(i) + 1, Method: test.method}}}); err != nil {
			t.Fatal(err)
		}
		message, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if code := registry.Code(message.GetAnswers()[0].GetError().GetCode()); code != test.want {
			t.Errorf("%s: %v, want %v", test.method, code, test.want)
		}
	}
}
