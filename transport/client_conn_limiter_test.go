package transport

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// rawCaller writes the frames of gRPC calls itself.
type rawCaller struct {
	to     io.Writer
	framer *http2.Framer
	next   uint32
	method string
}

func newRawCaller(to io.Writer) *rawCaller {
	io.WriteString(to, http2.ClientPreface)
	c := &rawCaller{to: to, framer: http2.NewFramer(to, nil), next: 1, method: pb.Registry_GetProcess_FullMethodName}
	c.framer.WriteSettings()
	return c
}

// begin sends the first bytes of a message of size bytes, in a call of its own.
func (c *rawCaller) begin(size uint32, sent int) (stream uint32) {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, field := range [][2]string{
		{":method", "POST"}, {":scheme", "http"}, {":path", c.method}, {":authority", "x"}, {"content-type", "application/grpc"},
	} {
		encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
	}
	stream, c.next = c.next, c.next+2
	c.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true})
	message := make([]byte, 5+sent)
	binary.BigEndian.PutUint32(message[1:], size)
	for len(message) > 0 {
		n := min(len(message), 16<<10)
		c.framer.WriteData(stream, false, message[:n])
		message = message[n:]
	}
	return stream
}

// TestTheConnectionWithTheMostUnfinishedRequestsIsClosed has two clients that hold
// unfinished requests, and one that is honest.
func TestTheConnectionWithTheMostUnfinishedRequestsIsClosed(t *testing.T) {
	node, _ := serveClients(t, Limits{RequestBytes: 64 << 10})
	honest := newCallTo(t, node.address())
	ask := func() {
		t.Helper()
		if _, err := honest.registry().GetProcess(within(t), &pb.GetProcessRequest{ProcessId: "p"}); err != nil {
			t.Error(err)
		}
	}
	ask()
	small, large := dialTCP(t, node.address()), dialTCP(t, node.address())
	newRawCaller(small).begin(1<<20, 20_000)
	greedy := newRawCaller(large)
	for range 10 {
		greedy.begin(1<<20, 30_000)
	}
	if _, err := io.Copy(io.Discard, large); isTimeout(err) {
		t.Fatal("the connection stays open")
	}
	node.log.await(t, "closed the largest connection")
	ask()
	if held := node.clients.unfinished.Load(); held > 20_005 {
		t.Errorf("%d bytes are still counted", held)
	}
	small.Close()
}

// serveClients runs a public server behind a listener with these limits.
func serveClients(t *testing.T, limits Limits) (*testNode, *fakeBackend) {
	t.Helper()
	node, backend := newTestNode(t, "n1", func(c *Config) { c.Limits = limits }), newFake("n1", true)
	server := NewServer(ServerConfig{Backend: backend})
	go server.Serve(node.Public())
	t.Cleanup(server.Stop)
	return node, backend
}

func TestCallsUnderWayAreBounded(t *testing.T) {
	node, backend := serveClients(t, Limits{Calls: 4})
	to := newCallTo(t, node.address())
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
	for range 2 {
		go func() { answers <- call() }()
		<-arrived
	}
	if e := refused(t, call()); e.Code != registry.CodeOverloaded || !e.Definite() || e.Fields.Field != "calls" || *e.Fields.Limit != 2 {
		t.Errorf("a third call: %+v", e)
	}
	close(answer)
	for range 2 {
		if err := <-answers; err != nil {
			t.Error(err)
		}
	}
	go func() { <-arrived }()
	if err := call(); err != nil {
		t.Errorf("after the others: %v", err)
	}
}

// TestWhoBreaksOffManyCallsIsReadSlowly has a client that ends its calls as fast
// as it begins them.
func TestWhoBreaksOffManyCallsIsReadSlowly(t *testing.T) {
	node, _ := serveClients(t, Limits{})
	conn := dialTCP(t, node.address())
	var calls bytes.Buffer
	caller := newRawCaller(&calls)
	for range 1300 {
		caller.framer.WriteRSTStream(caller.begin(10, 0), http2.ErrCodeCancel)
	}
	mine := [8]byte{1}
	caller.framer.WritePing(false, mine)
	began := time.Now()
	mustWrite(t, conn, calls.String())
	for answers := http2.NewFramer(nil, conn); ; {
		frame, err := answers.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		if ping, ok := frame.(*http2.PingFrame); ok && ping.IsAck() && ping.Data == mine {
			break
		}
	}
	if took := time.Since(began); took < 250*time.Millisecond {
		t.Errorf("1,300 calls were broken off and the next frame was read within %v", took)
	}
}

// bytesConn is a connection whose bytes the test gives.
type bytesConn struct {
	net.Conn
	from bytes.Reader
}

func (c *bytesConn) Read(p []byte) (int, error)  { return c.from.Read(p) }
func (c *bytesConn) Write(p []byte) (int, error) { return len(p), nil }
func (c *bytesConn) Close() error                { return nil }
func (c *bytesConn) RemoteAddr() net.Addr        { return idAddr("fuzz") }

// FuzzClientConn has a client and a server that send anything, in pieces of any size.
func FuzzClientConn(f *testing.F) {
	var session bytes.Buffer
	caller := newRawCaller(&session)
	for i := range 4 {
		stream := caller.begin(1000, 300*i)
		if i%2 == 1 {
			caller.framer.WriteRSTStream(stream, http2.ErrCodeCancel)
		}
	}
	caller.framer.WriteDataPadded(1, true, []byte("end"), make([]byte, 9))
	f.Add(session.Bytes(), session.Bytes()[len(http2.ClientPreface):], uint64(1))
	metrics := NewMetrics()
	f.Fuzz(func(t *testing.T, in, out []byte, seed uint64) {
		held := func(piece func() int) int64 {
			all := newClients(Limits{}.Filled(), metrics, slog.New(slog.DiscardHandler))
			conn, _ := all.admit(&bytesConn{from: *bytes.NewReader(in)})
			for {
				n, err := conn.Read(make([]byte, piece()))
				if all.unfinished.Load() < 0 || all.unfinished.Load() > int64(len(in)) {
					t.Fatalf("%d bytes are held of %d", all.unfinished.Load(), len(in))
				}
				if err != nil && n == 0 {
					break
				}
			}
			before := all.unfinished.Load()
			for rest := out; len(rest) > 0; {
				n := min(len(rest), piece())
				conn.Write(rest[:n])
				rest = rest[n:]
			}
			if after := all.unfinished.Load(); after < 0 || after > before {
				t.Fatalf("an answer changed what is held from %d to %d", before, after)
			}
			conn.Close()
			if left := all.unfinished.Load(); left != 0 {
				t.Fatalf("%d bytes are left after the end", left)
			}
			return before
		}
		random := rand.New(rand.NewPCG(seed, 0))
		whole, pieces := held(func() int { return 1 << 20 }), held(func() int { return 1 + random.IntN(20) })
		if whole != pieces {
			t.Errorf("%d bytes are held if they come at once, %d in pieces", whole, pieces)
		}
	})
}

// TestAConnectionOfNobodyIsCut: a call without a caller would keep it busy for ever.
func TestAConnectionOfNobodyIsCut(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		for _, known := range []bool{false, true} {
			c := newClients(Limits{}.Filled(), NewMetrics(), slog.New(slog.DiscardHandler))
			c.identified, c.identifyTimeout = true, 10*time.Millisecond
			near, far := net.Pipe()
			defer far.Close()
			conn, refused := c.admit(near)
			if refused != nil {
				t.Fatal(refused)
			}
			conn.known.Store(known)
			conn.mu.Lock()
			conn.begin(1)
			conn.mu.Unlock()
			select {
			case <-conn.done:
				if known {
					t.Error("the connection of somebody known was cut")
				}
			case <-time.After(map[bool]time.Duration{true: 100 * time.Millisecond, false: patience}[known]):
				if !known {
					t.Error("the connection of nobody stands")
				}
			}
		}
	})
}
