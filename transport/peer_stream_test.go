package transport

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
)

// raftTransport starts raft's own transport over the stream layer of a node.
func raftTransport(t *testing.T, node *testNode) *raft.NetworkTransport {
	t.Helper()
	stream := node.RaftStream()
	transport := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:                stream,
		ServerAddressProvider: stream,
		Logger:                hclog.NewNullLogger(),
		MaxPool:               2,
		MaxRPCsInFlight:       1,
		Timeout:               patience,
	})
	t.Cleanup(func() { transport.Close() })
	return transport
}

func TestRaftTransportOverRaftStream(t *testing.T) {
	n1, n2 := newTestNode(t, "n1", nil), newTestNode(t, "n2", nil)
	n1.identity.find("n2", n2.address())
	n2.identity.find("n1", n1.address())
	t1, t2 := raftTransport(t, n1), raftTransport(t, n2)

	t.Run("LocalAddressIsTheId", func(t *testing.T) {
		if got := t1.LocalAddr(); got != "n1" {
			t.Fatalf("%q", got)
		}
	})
	t.Run("VotesAndEntriesCrossBothWays", func(t *testing.T) {
		stop := serveRaft(t2, func(rpc raft.RPC) {
			switch request := rpc.Command.(type) {
			case *raft.AppendEntriesRequest:
				rpc.Respond(&raft.AppendEntriesResponse{Term: request.Term, LastLog: uint64(len(request.Entries)), Success: true}, nil)
			default:
				rpc.Respond(nil, errors.New("only entries here"))
			}
		})
		defer stop()
		stop1 := serveRaft(t1, func(rpc raft.RPC) {
			rpc.Respond(&raft.RequestVoteResponse{Term: rpc.Command.(*raft.RequestVoteRequest).Term, Granted: true}, nil)
		})
		defer stop1()
		for term := uint64(1); term <= 3; term++ {
			request := &raft.AppendEntriesRequest{Term: term, PrevLogEntry: 1, Entries: []*raft.Log{{Index: 1, Data: bytes.Repeat([]byte("x"), 100_000)}}}
			var response raft.AppendEntriesResponse
			if err := t1.AppendEntries("n2", "somewhere", request, &response); err != nil {
				t.Fatal(err)
			}
			if response.Term != term || response.LastLog != 1 || !response.Success {
				t.Fatalf("%+v", response)
			}
		}
		var vote raft.RequestVoteResponse
		if err := t2.RequestVote("n1", "somewhere", &raft.RequestVoteRequest{Term: 9}, &vote); err != nil || !vote.Granted || vote.Term != 9 {
			t.Fatalf("%+v, %v", vote, err)
		}
	})
	t.Run("SnapshotIsStreamed", func(t *testing.T) {
		const size = 3 << 20
		var received int64
		stop := serveRaft(t2, func(rpc raft.RPC) {
			received, _ = io.Copy(io.Discard, rpc.Reader)
			rpc.Respond(&raft.InstallSnapshotResponse{Success: true}, nil)
		})
		var response raft.InstallSnapshotResponse
		err := t1.InstallSnapshot("n2", "somewhere", &raft.InstallSnapshotRequest{Term: 1, Size: size}, &response, io.LimitReader(zeroes{}, size))
		stop()
		if err != nil || !response.Success || received != size {
			t.Fatalf("%+v, %v, %d bytes arrived", response, err, received)
		}
	})
	t.Run("NodeWithoutAddressIsRefused", func(t *testing.T) {
		err := t1.AppendEntries("n9", "somewhere", &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{})
		mustFailWith(t, err, `no known address for node "n9"`)
	})
}

// serveRaft answers the RPCs of a transport until stopped.
func serveRaft(transport *raft.NetworkTransport, answer func(raft.RPC)) (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case rpc := <-transport.Consumer():
				answer(rpc)
			case <-quit:
				return
			}
		}
	}()
	return func() { close(quit); <-done }
}

type zeroes struct{}

func (zeroes) Read(p []byte) (int, error) { return len(p), nil }

func TestRaftStreamDial(t *testing.T) {
	t.Run("TimeoutBoundsAPeerThatNeverAnswers", func(t *testing.T) {
		mute := sockettest.Listen(t)
		node := newTestNode(t, "n1", func(c *Config) { c.HandshakeTimeout = time.Hour })
		node.identity.find("n2", mute.Addr().String())
		stream := node.RaftStream()
		_, err := stream.Dial("n2", 50*time.Millisecond)
		mustFailWith(t, err, "n2")
		if !isTimeout(err) || errors.Is(err, ErrRefused) {
			t.Errorf("%v is not a timeout", err)
		}
	})
	t.Run("HandshakeTimeoutBoundsItToo", func(t *testing.T) {
		mute := sockettest.Listen(t)
		node := newTestNode(t, "n1", func(c *Config) { c.HandshakeTimeout = 50 * time.Millisecond })
		node.identity.find("n2", mute.Addr().String())
		stream := node.RaftStream()
		if _, err := stream.Dial("n2", 0); !isTimeout(err) {
			t.Errorf("%v is not a timeout", err)
		}
	})
	t.Run("EndsWhenTheStreamsAreClosed", func(t *testing.T) {
		mute := sockettest.Listen(t)
		node := newTestNode(t, "n1", nil)
		node.identity.find("n2", mute.Addr().String())
		stream := node.RaftStream()
		failed := make(chan error, 1)
		go func() {
			_, err := stream.Dial("n2", 0)
			failed <- err
		}()
		conn, err := mute.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		stream.Close()
		select {
		case err := <-failed:
			if err == nil {
				t.Error("dialed")
			}
		case <-time.After(patience / 2):
			t.Error("it goes on dialing")
		}
	})
	t.Run("FailsAfterTheListenerWasClosed", func(t *testing.T) {
		n1, n2 := newTestNode(t, "n1", nil), newTestNode(t, "n2", nil)
		n1.Close()
		n1.identity.find("n2", n2.address())
		stream := n1.RaftStream()
		if conn, err := stream.Dial("n2", patience); err == nil {
			conn.Close()
			t.Fatal("dialed")
		}
	})
}

func TestRaftStreamCloseCutsRaftStreamsOnly(t *testing.T) {
	n1, n2 := newTestNode(t, "n1", nil), newTestNode(t, "n2", nil)
	dialed, _ := mustConnect(t, n1, n2, PurposeRaft)
	_, arrived := mustConnect(t, n2, n1, PurposeRaft)
	nodeDialed, nodeArrived := mustConnect(t, n1, n2, PurposeNode)
	n2.RaftStream().Close()
	mustBeCut(t, dialed)
	mustBeCut(t, arrived)
	mustWrite(t, nodeDialed, "still here")
	mustRead(t, nodeArrived, "still here")
}

func TestClosedStreamsAreForgotten(t *testing.T) {
	n1, n2 := newTestNode(t, "n1", nil), newTestNode(t, "n2", nil)
	for _, purpose := range []Purpose{PurposeRaft, PurposeNode} {
		dialed, arrived := mustConnect(t, n1, n2, purpose)
		for _, conn := range []net.Conn{dialed, arrived} {
			conn.Close()
		}
	}
	for _, node := range []*testNode{n1, n2} {
		node.mu.Lock()
		if n := len(node.admitted); n != 0 {
			t.Errorf("%d connections are still known", n)
		}
		node.mu.Unlock()
	}
}

func TestANodeIsFoundAtItsOtherAddress(t *testing.T) {
	n1, n2 := newTestNode(t, "n1", nil), newTestNode(t, "n2", nil)
	closed := sockettest.Listen(t)
	closed.Close()
	for name, first := range map[string]string{
		"TheFirstIsClosed":        closed.Addr().String(),
		"TheFirstNeverAnswers":    sockettest.Listen(t).Addr().String(),
		"AnotherNodeIsAtTheFirst": newTestNode(t, "n3", nil).address(),
	} {
		t.Run(name, func(t *testing.T) {
			n1.identity.find("n2", first, n2.address())
			waiting := acceptOne(t, n2.raft)
			conn, err := n1.RaftStream().Dial("n2", patience)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			mustWrite(t, conn, "hello")
			mustRead(t, mustAccept(t, waiting), "hello")
			if at := n1.identity.reached["n2"]; at != n2.address() {
				t.Errorf("reached at %q", at)
			}
		})
	}
	t.Run("NeitherAnswers", func(t *testing.T) {
		n1.identity.find("n2", closed.Addr().String(), n1.address())
		_, err := n1.RaftStream().Dial("n2", patience)
		mustFailWith(t, err, closed.Addr().String(), `this is node "n1", not "n2"`)
	})
}

func TestNodesOfDifferentClustersMeet(t *testing.T) {
	n1, n2 := newTestNode(t, "n1", nil), newTestNode(t, "n2", nil)
	n1.identity.setCluster("")
	if err := n1.Meet(t.Context(), "n2", n2.address()); err != nil {
		t.Fatal(err)
	}
	if text := <-n1.identity.greeted; text != "instance-of-n2, verified true: n2 greets n1" {
		t.Error(text)
	}
	if text := <-n2.identity.greeted; text != "instance-of-n1, verified false: n1 greets n2" {
		t.Error(text)
	}
	mustFailWith(t, n1.Meet(t.Context(), "n3", n2.address()), `not "n3"`)
	t.Run("AnOversizedGreetingIsNotRead", func(t *testing.T) {
		_, err := readGreeting(bytes.NewReader([]byte{0xff, 0xff, 0xff, 0xff}))
		mustFailWith(t, err, "the limit is 65536")
	})
}

func TestPeers_ReportRaftConnections(t *testing.T) {
	n1, n2 := newTestNode(t, "n1", nil), newTestNode(t, "n2", nil)
	n1.identity.find("n2", n2.address())
	sender, receiver := raftTransport(t, n1), raftTransport(t, n2)
	defer serveRaft(receiver, func(rpc raft.RPC) { rpc.Respond(&raft.AppendEntriesResponse{}, nil) })()
	peers := NewPeers(NewNodeConns(n2.Listener))
	// A connection for gRPC calls does not count.
	mustConnect(t, n1, n2, PurposeNode)
	if peers.RaftConnected("n1") {
		t.Error("n1 is connected before its first request")
	}
	if err := sender.AppendEntries("n2", "n2", &raft.AppendEntriesRequest{}, new(raft.AppendEntriesResponse)); err != nil {
		t.Fatal(err)
	}
	if !peers.RaftConnected("n1") || peers.RaftConnected("n3") {
		t.Error("n1 is not the only connected node")
	}
	sender.Close()
	select {
	case <-peers.RaftClosed():
	case <-time.After(patience):
		t.Fatal("the closed connection was not reported")
	}
	if peers.RaftConnected("n1") {
		t.Error("n1 is still connected")
	}
}
