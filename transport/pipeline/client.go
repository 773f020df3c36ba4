package pipeline

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

const (
	// A stream is opened only if two calls are less than often apart.
	often = 100 * time.Millisecond
	// greetingTimeout is how long to wait for the node's first message. If none arrives, the node
	// or a proxy in between does not support pipelining.
	greetingTimeout = time.Second
	// pause is the delay before retrying after a stream failed to open.
	pause = 10 * time.Second
	// timeoutGrace is added to the timeout sent to the node, so that the caller times out first.
	// Otherwise a hung node would respond with a timeout error and appear healthy.
	timeoutGrace = 100 * time.Millisecond
)

// carrier multiplexes the calls of one connection onto a stream.
type carrier struct {
	mu sync.Mutex
	// While stream is nil, calls are ordinary unary RPCs.
	stream   *stream
	opening  bool
	lastCall time.Time
}

// Option returns a dial option that enables pipelining for one connection. It must come after all
// other interceptors. Stats handlers see the stream rather than the calls in it.
func Option() grpc.DialOption { return grpc.WithChainUnaryInterceptor(new(carrier).intercept) }

// errNotDone means that the node did not run the call, so it falls back to a unary RPC.
var errNotDone = errors.New("the call was not executed")

func (c *carrier) intercept(ctx context.Context, method string, request, answer any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	if fits(ctx, request) {
		if stream := c.streamOf(conn); stream != nil {
			err := stream.call(ctx, method, request.(proto.Message), answer.(proto.Message), options)
			// The token may have been rotated since the stream was opened.
			if err != errNotDone && status.Code(err) != codes.Unauthenticated {
				return err
			}
		}
	}
	return invoke(ctx, method, request, answer, conn, options...)
}

// fits reports whether a call is short enough to pipeline. List calls are not, because nodes queue
// them.
func fits(ctx context.Context, request any) bool {
	deadline, ok := ctx.Deadline()
	_, isList := request.(interface{ GetPage() *pb.PageRequest })
	return ok && ctx.Err() == nil && !isList && time.Until(deadline) <= maxTimeout
}

// streamOf returns the current stream, or nil. If calls are frequent, it opens one for later calls.
func (c *carrier) streamOf(conn *grpc.ClientConn) *stream {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	isOften := now.Sub(c.lastCall) < often
	c.lastCall = now
	if c.stream == nil && isOften && !c.opening && conn.GetState() == connectivity.Ready {
		c.opening = true
		go c.open(conn)
	}
	return c.stream
}

// open opens a stream and serves it until it ends.
func (c *carrier) open(conn *grpc.ClientConn) {
	// The stream outlives the call for which it is opened.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	late := time.AfterFunc(greetingTimeout, cancel)
	carry, err := pb.NewPipelineClient(conn).Carry(ctx)
	if err == nil {
		_, err = carry.Recv()
	}
	if !late.Stop() || err != nil {
		time.AfterFunc(pause, func() { c.opened(nil) })
		return
	}
	s := &stream{calls: make(map[uint64]*call)}
	s.changed.L = &s.mu
	s.peer, _ = peer.FromContext(carry.Context())
	c.opened(s)
	time.AfterFunc(life, func() {
		c.leave(s)
		s.retire()
	})
	go s.send(carry)
	s.receive(carry)
	c.leave(s)
}

func (c *carrier) opened(s *stream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stream, c.opening = s, false
}

// leave stops routing new calls to s.
func (c *carrier) leave(s *stream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stream == s {
		c.stream = nil
	}
}

// stream is the client's end of a stream.
type stream struct {
	peer *peer.Peer

	mu      sync.Mutex
	changed sync.Cond
	// waiting holds the calls not yet sent.
	waiting []*call
	// calls holds the calls that await a response.
	calls   map[uint64]*call
	lastID  uint64
	givenUp []uint64
	// retired is set once the stream accepts no new calls.
	retired bool
}

type call struct {
	// The ID is assigned when the call is sent.
	pb.CarriedCall
	bytes int
	// ended is closed once answer or err is set.
	ended  chan struct{}
	answer *pb.CarriedAnswer
	err    error
	// parts accumulates the chunks of a large response.
	parts []byte
}

func (c *call) fail(err error) {
	c.err = err
	close(c.ended)
}

// call makes a call. Like gRPC it sets the peer only if the call was sent.
func (s *stream) call(ctx context.Context, method string, request, answer proto.Message, options []grpc.CallOption) error {
	encoded, err := proto.Marshal(request)
	if err != nil {
		return errNotDone // let gRPC report the error
	}
	c := &call{ended: make(chan struct{})}
	c.Method, c.Request = method, encoded
	if deadline, ok := ctx.Deadline(); ok {
		c.TimeoutMs = uint64(max(0, time.Until(deadline)+timeoutGrace) / time.Millisecond)
	}
	sent, _ := metadata.FromOutgoingContext(ctx)
	for key, values := range sent {
		for _, value := range values {
			c.Metadata = append(c.Metadata, []byte(key), []byte(value))
		}
	}
	if c.bytes = proto.Size(&c.CarriedCall); c.bytes > maxCallBytes || !s.add(c) {
		return errNotDone
	}
	select {
	case <-c.ended:
	case <-ctx.Done():
		s.giveUp(c, status.FromContextError(ctx.Err()).Err())
	}
	if c.err == errNotDone {
		return c.err
	}
	for _, option := range options {
		switch o := option.(type) {
		case grpc.PeerCallOption:
			if c.Id != 0 {
				*o.PeerAddr = *s.peer
			}
		case grpc.TrailerCallOption:
			if c.answer.GetInfo() != nil {
				*o.TrailerAddr = metadata.Pairs(wire.AnswerKey, string(c.answer.GetInfo()))
			}
		}
	}
	if c.err != nil {
		return c.err
	}
	if c.answer.Error != nil {
		return wire.ErrorToStatus(wire.ErrorFromPB(c.answer.Error))
	}
	if err := proto.Unmarshal(c.answer.GetAnswer(), answer); err != nil {
		return status.Errorf(codes.Internal, "cannot decode the response: %v", err)
	}
	return nil
}

func (s *stream) add(c *call) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retired {
		return false
	}
	s.waiting = append(s.waiting, c)
	s.changed.Signal()
	return true
}

// giveUp cancels a call, unless its response has just arrived.
func (s *stream) giveUp(c *call, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-c.ended:
		return
	default:
	}
	if c.Id == 0 {
		s.waiting = slices.DeleteFunc(s.waiting, func(other *call) bool { return other == c })
	} else {
		delete(s.calls, c.Id)
		s.givenUp = append(s.givenUp, c.Id)
	}
	c.fail(err)
	s.changed.Signal()
}

func (s *stream) retire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retired = true
	s.changed.Signal()
}

// send sends calls in batches until the stream is retired and all its calls have finished.
func (s *stream) send(carry pb.Pipeline_CarryClient) {
	var message pb.CarryRequest
	for s.next(&message) {
		if carry.Send(&message) != nil {
			return // receive gets the error
		}
		// Yield, so that runnable callers can join the next batch.
		runtime.Gosched()
	}
	_ = carry.CloseSend()
}

// next waits for the next message. From here on its calls count as sent.
func (s *stream) next(message *pb.CarryRequest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.waiting)+len(s.givenUp) == 0 {
		if s.retired && len(s.calls) == 0 {
			return false
		}
		s.changed.Wait()
	}
	givenUp := min(len(s.givenUp), maxGivenUp)
	message.GivenUp = append(message.GivenUp[:0], s.givenUp[:givenUp]...)
	s.givenUp = slices.Delete(s.givenUp, 0, givenUp)
	message.Calls = message.Calls[:0]
	for bytes := 0; len(message.Calls) < len(s.waiting) && bytes < messageBytes; {
		c := s.waiting[len(message.Calls)]
		s.lastID++
		c.Id = s.lastID
		s.calls[c.Id] = c
		message.Calls = append(message.Calls, &c.CarriedCall)
		bytes += c.bytes
	}
	s.waiting = slices.Delete(s.waiting, 0, len(message.Calls))
	return true
}

func (s *stream) receive(carry pb.Pipeline_CarryClient) {
	for {
		message, err := carry.Recv()
		if err != nil {
			s.end(err)
			return
		}
		s.answered(message)
	}
}

func (s *stream) answered(message *pb.CarryResponse) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, answer := range message.GetAnswers() {
		c := s.calls[answer.GetId()]
		switch {
		case c == nil: // the call was canceled
		case answer.GetMore():
			c.parts = append(c.parts, answer.GetAnswer()...)
		default:
			if c.parts != nil {
				answer.Answer = append(c.parts, answer.GetAnswer()...)
			}
			delete(s.calls, answer.GetId())
			c.answer = answer
			close(c.ended)
		}
	}
	if message.LastTaken != nil {
		s.retired = true
		s.failWaiting()
		for id, c := range s.calls {
			if id > message.GetLastTaken() {
				delete(s.calls, id)
				c.fail(errNotDone)
			}
		}
	}
	if s.retired {
		s.changed.Signal()
	}
}

// end fails all calls. The stream's status is not a response to any of them, so its details are
// dropped.
func (s *stream) end(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retired = true
	s.failWaiting()
	for _, c := range s.calls {
		c.fail(status.Errorf(codes.Unavailable, "connection closed: %s", status.Convert(cause).Message()))
	}
	s.calls = nil
	s.changed.Signal()
}

func (s *stream) failWaiting() {
	for _, c := range s.waiting {
		c.fail(errNotDone)
	}
	s.waiting = nil
}
