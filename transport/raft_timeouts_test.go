package transport

import (
	"io"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
)

// stallingReader is a snapshot whose second half comes when it is let go.
type stallingReader struct {
	first, second io.Reader
	stalls        chan struct{}
	goOn          chan struct{}
}

func newStallingReader(size int64) *stallingReader {
	return &stallingReader{
		first: io.LimitReader(zeroes{}, size/2), second: io.LimitReader(zeroes{}, size-size/2),
		stalls: make(chan struct{}), goOn: make(chan struct{}),
	}
}

func (s *stallingReader) Read(p []byte) (int, error) {
	if n, err := s.first.Read(p); err == nil {
		return n, nil
	}
	select {
	case <-s.goOn:
	default:
		close(s.stalls)
		<-s.goOn
	}
	return s.second.Read(p)
}

// TestASnapshotThatStandsStill has a sender that hangs in the middle of a
// snapshot. Raft reads it in its main loop.
func TestASnapshotThatStandsStill(t *testing.T) {
	const size, silence = 3 << 20, 200 * time.Millisecond
	type read struct {
		bytes int64
		err   error
		took  time.Duration
	}
	// install sends a snapshot that stalls, and returns what the reader got.
	install := func(t *testing.T, stalled func(sender *raft.NetworkTransport, to raft.ServerAddress, goOn func())) read {
		n1 := newTestNode(t, "n1", nil)
		n2 := newTestNode(t, "n2", func(c *Config) { c.Silence = silence })
		n1.identity.find("n2", n2.address())
		sender, receiver := raftTransport(t, n1), raftTransport(t, n2)
		receiver.SetHeartbeatHandler(func(rpc raft.RPC) { rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil) })
		reads := make(chan read, 1)
		stop := serveRaft(receiver, func(rpc raft.RPC) {
			began := time.Now()
			bytes, err := io.Copy(io.Discard, rpc.Reader)
			// Raft reads what is left, to be sure.
			io.Copy(io.Discard, rpc.Reader)
			reads <- read{bytes, err, time.Since(began)}
			rpc.Respond(&raft.InstallSnapshotResponse{Success: true}, nil)
		})
		defer stop()
		data := newStallingReader(size)
		sent := make(chan struct{})
		go func() {
			defer close(sent)
			sender.InstallSnapshot("n2", raft.ServerAddress(n2.address()), &raft.InstallSnapshotRequest{Term: 1, Size: size}, &raft.InstallSnapshotResponse{}, data)
		}()
		<-data.stalls
		goOn := sync.OnceFunc(func() { close(data.goOn) })
		defer func() { goOn(); <-sent }()
		stalled(sender, raft.ServerAddress(n2.address()), goOn)
		select {
		case r := <-reads:
			return r
		case <-time.After(patience):
			t.Error("the reader hangs")
			return read{}
		}
	}
	sockettest.RunSimulated(t, "IsGivenUpWhenTheSenderIsSilent", func(t *testing.T) {
		r := install(t, func(*raft.NetworkTransport, raft.ServerAddress, func()) {})
		if r.err == nil || r.bytes == 0 || r.bytes == size || r.took > 5*time.Second {
			t.Errorf("%+v", r)
		}
	})
	sockettest.RunSimulated(t, "IsWaitedForWhileTheSenderIsHeard", func(t *testing.T) {
		r := install(t, func(sender *raft.NetworkTransport, to raft.ServerAddress, goOn func()) {
			for began := time.Now(); time.Since(began) < 5*silence; time.Sleep(silence / 10) {
				heartbeat := &raft.AppendEntriesRequest{Term: 1, RPCHeader: raft.RPCHeader{Addr: []byte("n1")}}
				if err := sender.AppendEntries("n2", to, heartbeat, &raft.AppendEntriesResponse{}); err != nil {
					t.Error(err)
				}
			}
			goOn()
		})
		if r.err != nil || r.bytes != size {
			t.Errorf("%+v", r)
		}
	})
}

// TestASnapshotMayBeReadSlowly has a receiver that reads nothing for a while, as
// it does when its disk is busy. The buffers of the kernel are full by then.
func TestASnapshotMayBeReadSlowly(t *testing.T) {
	t.Parallel()
	const size, silence = 64 << 20, 100 * time.Millisecond
	n1, n2 := newTestNode(t, "n1", func(c *Config) { c.Silence = silence }), newTestNode(t, "n2", nil)
	n1.identity.find("n2", n2.address())
	sender, receiver := raftTransport(t, n1), raftTransport(t, n2)
	stop := serveRaft(receiver, func(rpc raft.RPC) {
		time.Sleep(10 * silence)
		read, err := io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(&raft.InstallSnapshotResponse{Success: err == nil && read == size}, nil)
	})
	defer stop()
	var response raft.InstallSnapshotResponse
	err := sender.InstallSnapshot("n2", raft.ServerAddress(n2.address()), &raft.InstallSnapshotRequest{Term: 1, Size: size}, &response, io.LimitReader(zeroes{}, size))
	if err != nil || !response.Success {
		t.Errorf("%+v, %v", response, err)
	}
}
