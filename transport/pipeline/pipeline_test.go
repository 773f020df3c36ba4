package pipeline_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/pipeline"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// node answers GetProcess, in a stream and by itself, with the id that was asked for.
type node struct {
	pb.UnimplementedRegistryServer
	pb.UnimplementedPipelineServer
	server *grpc.Server
	addr   string
	// carry answers calls in a stream; nil is as GetProcess does.
	carry func(ctx context.Context, call *pb.CarriedCall) *pb.CarriedAnswer
	// alone counts calls that came by themselves, gaveUp those that were given up.
	alone, gaveUp atomic.Int64
	// streams has the end of each stream.
	streams  chan error
	pipeline *pipeline.Server
	stop     context.CancelFunc
}

func (n *node) GetProcess(ctx context.Context, request *pb.GetProcessRequest) (*pb.GetProcessResponse, error) {
	n.alone.Add(1)
	trailer := wire.AnswerTrailer(registry.AnswerInfo{LeaderID: request.GetProcessId()})
	return answerTo(request), grpc.SetTrailer(ctx, trailer)
}

func answerTo(request *pb.GetProcessRequest) *pb.GetProcessResponse {
	return &pb.GetProcessResponse{Record: &pb.ProcessRecord{RegistrationHash: request.GetProcessId()}}
}

func (n *node) Carry(stream pb.Pipeline_CarryServer) error {
	err := n.pipeline.Serve(stream.Context(), stream, pipeline.Handler{Call: n.carry, GaveUp: func(calls int) { n.gaveUp.Add(int64(calls)) }})
	n.streams <- err
	return err
}

// carryOut is what a node does with a call.
func carryOut(call *pb.CarriedCall, size int) *pb.CarriedAnswer {
	var request pb.GetProcessRequest
	if err := proto.Unmarshal(call.GetRequest(), &request); err != nil {
		return &pb.CarriedAnswer{Id: call.GetId(), Error: wire.ErrorToPB(err)}
	}
	answer := answerTo(&request)
	answer.Record.Registration = &pb.ProcessRegistration{Id: strings.Repeat("x", size)}
	encoded, _ := proto.Marshal(answer)
	return &pb.CarriedAnswer{Id: call.GetId(), Answer: encoded, Info: []byte(wire.AnswerTrailer(registry.AnswerInfo{LeaderID: request.GetProcessId()})[wire.AnswerKey][0])}
}

func newNode(t *testing.T, carry func(ctx context.Context, call *pb.CarriedCall) *pb.CarriedAnswer) *node {
	t.Helper()
	listener := sockettest.Listen(t)
	n := &node{server: grpc.NewServer(), addr: listener.Addr().String(), carry: carry, streams: make(chan error, 100)}
	if carry == nil {
		n.carry = func(_ context.Context, call *pb.CarriedCall) *pb.CarriedAnswer { return carryOut(call, 0) }
	}
	stopping, stop := context.WithCancel(context.Background())
	n.pipeline, n.stop = pipeline.NewServer(stopping), stop
	pb.RegisterRegistryServer(n.server, n)
	pb.RegisterPipelineServer(n.server, n)
	go n.server.Serve(listener)
	t.Cleanup(func() {
		n.server.Stop()
		stop()
	})
	return n
}

func dial(t *testing.T, addr string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(sockettest.Dialer(t)), pipeline.Option())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func ask(ctx context.Context, conn *grpc.ClientConn, id string, options ...grpc.CallOption) error {
	answer, err := pb.NewRegistryClient(conn).GetProcess(ctx, &pb.GetProcessRequest{ProcessId: id}, options...)
	if err == nil && answer.GetRecord().GetRegistrationHash() != id {
		return fmt.Errorf("asked for %q, got %q", id, answer.GetRecord().GetRegistrationHash())
	}
	return err
}

func within(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 9*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// warmUp makes calls until one goes in a stream.
func warmUp(t *testing.T, n *node, conn *grpc.ClientConn) {
	t.Helper()
	for ctx := within(t); ; {
		before := n.alone.Load()
		if err := ask(ctx, conn, "warm-up"); err != nil {
			t.Fatal(err)
		}
		if n.alone.Load() == before {
			return
		}
	}
}

func TestCallsShareAStream(t *testing.T) {
	sockettest.Simulate(t, func(t *testing.T) {
		n := newNode(t, nil)
		conn := dial(t, n.addr)
		warmUp(t, n, conn)
		before := n.alone.Load()
		var callers sync.WaitGroup
		for i := range 64 {
			callers.Go(func() {
				for j := range 20 {
					id := fmt.Sprintf("%d-%d", i, j)
					sent := wire.NewSentTracker()
					var trailer metadata.MD
					if err := ask(within(t), conn, id, sent.Option(), grpc.Trailer(&trailer)); err != nil {
						t.Error(err)
					}
					if info, ok := wire.AnswerFromTrailer(trailer); !ok || info.LeaderID != id || !sent.Sent() {
						t.Errorf("call %s: sent %t, trailer %v", id, sent.Sent(), info)
					}
				}
			})
		}
		callers.Wait()
		if alone := n.alone.Load() - before; alone > 640 {
			t.Errorf("%d of 1280 calls came by themselves", alone)
		}
	})
}

// TestAStreamEndsWithoutCalls: a node may close connections that have none.
func TestAStreamEndsWithoutCalls(t *testing.T) {
	t.Parallel()
	n := newNode(t, nil)
	warmUp(t, n, dial(t, n.addr))
	select {
	case err := <-n.streams:
		if err != nil {
			t.Error(err)
		}
	case <-within(t).Done():
		t.Error("the stream stays")
	}
}

func TestALongAnswerHoldsUpNoOther(t *testing.T) {
	sockettest.Simulate(t, func(t *testing.T) {
		const size = 900 << 10
		n := newNode(t, func(_ context.Context, call *pb.CarriedCall) *pb.CarriedAnswer {
			if call.GetTimeoutMs() > 5000 {
				return carryOut(call, size)
			}
			return carryOut(call, 0)
		})
		stream := openStream(t, n)
		request, _ := proto.Marshal(&pb.GetProcessRequest{ProcessId: "p"})
		send(t, stream, &pb.CarriedCall{Id: 1, TimeoutMs: 6000, Request: request}, &pb.CarriedCall{Id: 2, TimeoutMs: 1000, Request: request})
		long, messages := 0, 0
		for shortCame := false; long < size; messages++ {
			message, err := stream.Recv()
			if err != nil {
				t.Fatal(err)
			}
			if proto.Size(message) > 128<<10 {
				t.Errorf("a message of %d bytes", proto.Size(message))
			}
			for _, answer := range message.GetAnswers() {
				if answer.GetId() == 2 {
					shortCame = true
					continue
				}
				long += len(answer.GetAnswer())
			}
			if long > size/2 && !shortCame {
				t.Fatal("the short answer waits for the long one")
			}
		}
		// Calls over the connection put the parts together.
		conn := dial(t, n.addr)
		warmUp(t, n, conn)
		answer, err := pb.NewRegistryClient(conn).GetProcess(within(t), &pb.GetProcessRequest{ProcessId: "p"})
		if err != nil || len(answer.GetRecord().GetRegistration().GetId()) != size {
			t.Errorf("%d bytes of %d came: %v", len(answer.GetRecord().GetRegistration().GetId()), size, err)
		}
	})
}

func openStream(t *testing.T, n *node) pb.Pipeline_CarryClient {
	t.Helper()
	conn, err := grpc.NewClient(n.addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(sockettest.Dialer(t)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	stream, err := pb.NewPipelineClient(conn).Carry(within(t))
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

func send(t *testing.T, stream pb.Pipeline_CarryClient, calls ...*pb.CarriedCall) {
	t.Helper()
	if err := stream.Send(&pb.CarryRequest{Calls: calls}); err != nil {
		t.Fatal(err)
	}
}

// TestACallThatIsGivenUpEndsAtTheNode, and leaves the others alone.
func TestACallThatIsGivenUpEndsAtTheNode(t *testing.T) {
	sockettest.Simulate(t, func(t *testing.T) {
		began, ended := make(chan struct{}), make(chan struct{})
		n := newNode(t, func(ctx context.Context, call *pb.CarriedCall) *pb.CarriedAnswer {
			answer := carryOut(call, 0)
			if strings.Contains(string(call.GetRequest()), "slow") {
				close(began)
				<-ctx.Done()
				close(ended)
			}
			return answer
		})
		conn := dial(t, n.addr)
		warmUp(t, n, conn)
		ctx, cancel := context.WithCancel(within(t))
		go func() {
			<-began
			cancel()
		}()
		sent := wire.NewSentTracker()
		if err := ask(ctx, conn, "slow", sent.Option()); err == nil || !sent.Sent() {
			t.Errorf("sent %t: %v", sent.Sent(), err)
		}
		select {
		case <-ended:
		case <-within(t).Done():
			t.Fatal("the node goes on with it")
		}
		if err := ask(within(t), conn, "another"); err != nil {
			t.Error(err)
		}
		if n.gaveUp.Load() != 1 {
			t.Errorf("%d calls were counted as given up", n.gaveUp.Load())
		}
	})
}

// TestAStopHoldsUpNoLaterCall has one under way that takes longer than the stop.
func TestAStopHoldsUpNoLaterCall(t *testing.T) {
	sockettest.Simulate(t, func(t *testing.T) {
		began, end := make(chan struct{}), make(chan struct{})
		n := newNode(t, func(_ context.Context, call *pb.CarriedCall) *pb.CarriedAnswer {
			if strings.Contains(string(call.GetRequest()), "slow") {
				close(began)
				<-end
			}
			return carryOut(call, 0)
		})
		conn := dial(t, n.addr)
		warmUp(t, n, conn)
		answered := make(chan error, 1)
		go func() { answered <- ask(within(t), conn, "slow") }()
		<-began
		n.stop()
		if err := ask(within(t), conn, "later"); err != nil {
			t.Error(err)
		}
		close(end)
		if err := <-answered; err != nil {
			t.Error(err)
		}
	})
}

// TestWhatANodeDidNotTakeGoesOutAgain has a node stop while calls come.
func TestWhatANodeDidNotTakeGoesOutAgain(t *testing.T) {
	sockettest.Simulate(t, func(t *testing.T) {
		var n *node
		var carried sync.Map
		n = newNode(t, func(_ context.Context, call *pb.CarriedCall) *pb.CarriedAnswer {
			if _, twice := carried.LoadOrStore(string(call.GetRequest()), true); twice && !strings.Contains(string(call.GetRequest()), "warm-up") {
				t.Errorf("the request %q came twice", call.GetRequest())
			}
			return carryOut(call, 0)
		})
		conn := dial(t, n.addr)
		warmUp(t, n, conn)
		before := n.alone.Load()
		var callers sync.WaitGroup
		for i := range 16 {
			callers.Go(func() {
				for j := range 50 {
					if i == 0 && j == 25 {
						n.stop()
					}
					if err := ask(within(t), conn, fmt.Sprintf("%d-%d", i, j)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		callers.Wait()
		inStreams := 0
		carried.Range(func(any, any) bool { inStreams++; return true })
		if total := inStreams - 1 + int(n.alone.Load()-before); total != 800 || inStreams == 1 {
			t.Errorf("800 calls were carried out %d times, %d of them in streams", total, inStreams-1)
		}
	})
}

func TestABrokenConnectionLeavesCallsWithoutAnAnswer(t *testing.T) {
	sockettest.Simulate(t, func(t *testing.T) {
		began := make(chan struct{})
		n := newNode(t, func(ctx context.Context, call *pb.CarriedCall) *pb.CarriedAnswer {
			if strings.Contains(string(call.GetRequest()), "slow") {
				close(began)
				<-ctx.Done()
			}
			return carryOut(call, 0)
		})
		conn := dial(t, n.addr)
		warmUp(t, n, conn)
		go func() {
			<-began
			n.server.Stop()
		}()
		sent := wire.NewSentTracker()
		request := &pb.GetProcessRequest{ProcessId: "slow"}
		err := ask(within(t), conn, "slow", sent.Option())
		if failed := wire.CallError(err, sent, request, true); failed.Code != registry.CodeOutcomeUnknown {
			t.Errorf("a write is %v: %v", failed.Code, failed)
		}
	})
}

// silent keeps streams back, as some proxies do.
type silent struct{ pb.UnimplementedPipelineServer }

func (silent) Carry(stream pb.Pipeline_CarryServer) error {
	<-stream.Context().Done()
	return nil
}

func TestWithoutAPipelineEachCallGoesByItself(t *testing.T) {
	for name, register := range map[string]func(*grpc.Server){
		"a server without it": func(*grpc.Server) {},
		"a silent stream":     func(s *grpc.Server) { pb.RegisterPipelineServer(s, silent{}) },
	} {
		t.Run(name, func(t *testing.T) {
			listener := sockettest.Listen(t)
			n, server := &node{}, grpc.NewServer()
			pb.RegisterRegistryServer(server, n)
			register(server)
			go server.Serve(listener)
			t.Cleanup(server.Stop)
			conn := dial(t, listener.Addr().String())
			for i := range 100 {
				if err := ask(within(t), conn, fmt.Sprint(i)); err != nil {
					t.Fatal(err)
				}
			}
			if n.alone.Load() != 100 {
				t.Errorf("%d of 100 calls came", n.alone.Load())
			}
		})
	}
}

// TestWhoDoesNotReadIsNotReadEither sends calls until one is not carried out, since the
// answers to the others wait.
func TestWhoDoesNotReadIsNotReadEither(t *testing.T) {
	sockettest.Simulate(t, func(t *testing.T) {
		taken := make(chan struct{}, 1)
		long := strings.Repeat("x", 64<<10)
		n := newNode(t, func(_ context.Context, call *pb.CarriedCall) *pb.CarriedAnswer {
			taken <- struct{}{}
			if call.GetId()%2 == 0 {
				return &pb.CarriedAnswer{Id: call.GetId(), Error: &pb.ErrorDetail{Message: long}}
			}
			return carryOut(call, len(long))
		})
		stream := openStream(t, n)
		calls := 0
		for waits := false; !waits; {
			calls++
			if calls > 100 {
				t.Fatal("a node goes on for a client that does not read")
			}
			send(t, stream, &pb.CarriedCall{Id: uint64(calls), TimeoutMs: 9000})
			select {
			case <-taken:
			case <-time.After(300 * time.Millisecond):
				waits = true
			}
		}
		for answered := 0; answered < calls; {
			message, err := stream.Recv()
			if err != nil {
				t.Fatal(err)
			}
			for _, answer := range message.GetAnswers() {
				if !answer.GetMore() {
					answered++
				}
			}
		}
	})
}

func TestIdsMustGrow(t *testing.T) {
	n := newNode(t, nil)
	stream := openStream(t, n)
	send(t, stream, &pb.CarriedCall{Id: 2}, &pb.CarriedCall{Id: 2})
	for {
		if _, err := stream.Recv(); err != nil {
			if !strings.Contains(err.Error(), "call IDs must increase: got 2 after 2") {
				t.Error(err)
			}
			return
		}
	}
}
