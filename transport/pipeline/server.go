package pipeline

import (
	"context"
	"io"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

const (
	// maxUnsent is the backpressure threshold: while more bytes of responses are unsent, no calls
	// are accepted.
	maxUnsent = 1 << 20
	// partBytes is the chunk size for large responses, so that they do not block small ones.
	partBytes = 16 << 10
)

// Handler handles the calls of a stream.
type Handler struct {
	// Admit, if set, runs before a call gets a goroutine, so that it can bound their number. Its
	// error is the response. Otherwise Call follows.
	Admit func() error
	// Call runs one call. Its context is canceled when the client cancels or the call times out.
	Call func(ctx context.Context, call *pb.CarriedCall) *pb.CarriedAnswer
	// GaveUp is called with the number of calls that the client has canceled.
	GaveUp func(calls int)
}

// Server serves the pipeline streams of a node.
type Server struct {
	stopping context.Context
	// work feeds idle goroutines. A new goroutine must grow its stack, which takes half as long as
	// a read.
	work chan func()
	idle atomic.Int64
	// starting has a value for each goroutine that has not run yet.
	starting chan struct{}
}

// maxStarting keeps streams from creating goroutines faster than a busy node runs them.
const maxStarting = 256

// maxIdle is how many goroutines wait for work.
const maxIdle = 512

// NewServer returns a server that stops accepting calls once stopping is canceled.
func NewServer(stopping context.Context) *Server {
	return &Server{stopping: stopping, work: make(chan func()), starting: make(chan struct{}, maxStarting)}
}

// carryOut runs a function in another goroutine.
func (s *Server) carryOut(do func()) {
	select {
	case s.work <- do:
	default:
		s.starting <- struct{}{}
		go s.run(do)
	}
}

func (s *Server) run(do func()) {
	<-s.starting
	for {
		do()
		if s.idle.Add(1) > maxIdle {
			s.idle.Add(-1)
			return
		}
		select {
		case do = <-s.work:
		case <-s.stopping.Done():
			return
		}
		s.idle.Add(-1)
	}
}

// Serve runs the calls of a stream until the client closes it or the server stops, then responds to
// those in flight. ctx is the parent context of the calls.
func (s *Server) Serve(ctx context.Context, stream pb.Pipeline_CarryServer, handler Handler) error {
	if err := stream.Send(&pb.CarryResponse{}); err != nil {
		return err
	}
	on := &served{server: s, handler: handler, calls: make(map[uint64]context.CancelFunc)}
	on.changed.L = &on.mu
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.stopping, func() { on.end(nil) })()
	go on.receive(ctx, stream)

	var message pb.CarryResponse
	for on.next(&message) {
		if err := stream.Send(&message); err != nil {
			// Responses cannot be delivered, so cancel the calls in flight.
			cancel()
			on.end(err)
		}
		// Yield, so that finished calls can join the next batch.
		runtime.Gosched()
	}
	return on.err
}

// served is the node's end of a stream.
type served struct {
	server  *Server
	handler Handler

	mu      sync.Mutex
	changed sync.Cond
	// calls holds the calls in flight.
	calls     map[uint64]context.CancelFunc
	lastTaken uint64
	// answers holds the unsent responses, and unsent their size.
	answers []*pb.CarriedAnswer
	unsent  int
	// ended is set once no more calls are accepted. err is set if the stream broke.
	ended bool
	err   error
	// told is set once lastTaken has been sent to the client.
	told bool
}

// receive takes calls until there are no more.
func (s *served) receive(ctx context.Context, stream pb.Pipeline_CarryServer) {
	for {
		message, err := stream.Recv()
		if err == io.EOF {
			s.end(nil)
			return
		}
		if err != nil {
			s.handler.GaveUp(s.end(err))
			return
		}
		s.giveUp(message.GetGivenUp())
		for _, call := range message.GetCalls() {
			ctx, ok := s.take(ctx, call)
			if !ok {
				return
			}
			s.start(ctx, call)
		}
	}
}

func (s *served) start(ctx context.Context, call *pb.CarriedCall) {
	if s.handler.Admit != nil {
		if err := s.handler.Admit(); err != nil {
			s.answer(&pb.CarriedAnswer{Id: call.GetId(), Error: wire.ErrorToPB(err)})
			return
		}
	}
	s.server.carryOut(func() { s.answer(s.handler.Call(ctx, call)) })
}

// take returns the context of a call, and false if no more are taken.
func (s *served) take(ctx context.Context, call *pb.CarriedCall) (context.Context, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.unsent > maxUnsent && !s.ended {
		s.changed.Wait()
	}
	if call.GetId() <= s.lastTaken && !s.ended {
		s.ended, s.err = true, status.Errorf(codes.InvalidArgument, "call IDs must increase: got %d after %d", call.GetId(), s.lastTaken)
		s.changed.Broadcast()
	}
	if s.ended {
		return nil, false
	}
	s.lastTaken = call.GetId()
	timeout := time.Duration(call.GetTimeoutMs()) * time.Millisecond
	if longest := maxTimeout + timeoutGrace; timeout <= 0 || timeout > longest {
		timeout = longest
	}
	ctx, s.calls[s.lastTaken] = context.WithTimeout(ctx, timeout)
	return ctx, true
}

func (s *served) answer(answer *pb.CarriedAnswer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls[answer.GetId()]()
	delete(s.calls, answer.GetId())
	s.answers = append(s.answers, answer)
	s.unsent += sizeOf(answer)
	s.changed.Broadcast()
}

func (s *served) giveUp(ids []uint64) {
	if len(ids) == 0 {
		return
	}
	s.handler.GaveUp(len(ids))
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		if cancel := s.calls[id]; cancel != nil {
			cancel()
		}
	}
}

// end stops accepting calls and returns how many are in flight.
func (s *served) end(err error) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ended {
		s.ended, s.err = true, err
		s.changed.Broadcast()
	}
	return len(s.calls)
}

// next waits for the next message. It returns false once all responses are sent and
// no more calls are accepted.
func (s *served) next(message *pb.CarryResponse) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.answers) == 0 && s.told == s.ended {
		if s.ended && len(s.calls) == 0 {
			return false
		}
		s.changed.Wait()
	}
	message.Answers, message.LastTaken = message.Answers[:0], nil
	if s.ended {
		s.told, message.LastTaken = true, &s.lastTaken
	}
	taken, bytes := 0, 0
	var rest []*pb.CarriedAnswer
	for ; taken < len(s.answers) && bytes < messageBytes; taken++ {
		answer := s.answers[taken]
		if len(answer.GetAnswer()) > partBytes {
			rest = append(rest, answer)
			part := &pb.CarriedAnswer{Id: answer.GetId(), Answer: answer.GetAnswer()[:partBytes], More: true}
			answer.Answer = answer.GetAnswer()[partBytes:]
			answer = part
		}
		message.Answers = append(message.Answers, answer)
		bytes += sizeOf(answer)
	}
	s.answers = append(slices.Delete(s.answers, 0, taken), rest...)
	if s.unsent > maxUnsent {
		defer s.changed.Broadcast()
	}
	s.unsent -= bytes
	return true
}

func sizeOf(answer *pb.CarriedAnswer) int {
	return len(answer.GetAnswer()) + len(answer.GetInfo()) + proto.Size(answer.GetError())
}
