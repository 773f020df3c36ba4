//go:build failpoints

package cluster

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// lateTransport simulates a network that delays individual Raft messages. Each message has its own
// connection, so one can wait for a retransmission while others arrive. A test can hold a message
// at these failpoints:
//
//   - message.question: a vote or pre-vote request is about to be sent.
//   - message.vote: the response to a vote request has arrived.
//   - message.heartbeat: a heartbeat has arrived.
//   - message.request: any other request has arrived.
//   - message.deposes: a leader is about to learn of a later term.
type lateTransport struct {
	raft.Transport
	requests chan raft.RPC
	closing  chan struct{}
	close    sync.Once
}

func newLateTransport(t raft.Transport) *lateTransport {
	l := &lateTransport{Transport: t, requests: make(chan raft.RPC), closing: make(chan struct{})}
	go l.receive()
	return l
}

func (l *lateTransport) receive() {
	for {
		select {
		case rpc := <-l.Transport.Consumer():
			if ping, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && ping.Term == 0 {
				rpc.Respond(&raft.AppendEntriesResponse{}, nil) // only keeps a connection open, and reaches no failpoint
				continue
			}
			go func() {
				failpoint("message.request")
				l.answer(rpc, func(rpc raft.RPC) {
					select {
					case l.requests <- rpc:
					case <-l.closing:
					}
				})
			}()
		case <-l.closing:
			return
		}
	}
}

// answer passes a request to handle and forwards the response.
func (l *lateTransport) answer(rpc raft.RPC, handle func(raft.RPC)) {
	caller, answers := rpc.RespChan, make(chan raft.RPCResponse, 1)
	rpc.RespChan = answers
	handle(rpc)
	select {
	case answer := <-answers:
		request, entries := rpc.Command.(*raft.AppendEntriesRequest)
		if response, ok := answer.Response.(*raft.AppendEntriesResponse); ok && entries && response.Term > request.Term {
			failpoint("message.deposes")
		}
		caller <- answer
	case <-l.closing:
	}
}

// Consumer implements [raft.Transport].
func (l *lateTransport) Consumer() <-chan raft.RPC { return l.requests }

// SetHeartbeatHandler implements [raft.Transport].
func (l *lateTransport) SetHeartbeatHandler(handle func(raft.RPC)) {
	l.Transport.SetHeartbeatHandler(func(rpc raft.RPC) {
		failpoint("message.heartbeat")
		l.answer(rpc, handle)
	})
}

// RequestVote implements [raft.Transport].
func (l *lateTransport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	late := slices.Contains(armedFailpoints(), "hang message.question")
	failpoint("message.question")
	err := l.Transport.RequestVote(id, target, args, resp)
	// Raft pools connections, which may have been closed during the delay.
	for tries := 0; late && err != nil && tries < 3; tries++ {
		err = l.Transport.RequestVote(id, target, args, resp)
	}
	failpoint("message.vote")
	return err
}

// RequestPreVote implements [raft.WithPreVote].
func (l *lateTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	transport, ok := l.Transport.(raft.WithPreVote)
	if !ok {
		return raft.ErrUnsupportedProtocol
	}
	failpoint("message.question")
	return transport.RequestPreVote(id, target, args, resp)
}

// Close implements [raft.WithClose].
func (l *lateTransport) Close() error {
	l.close.Do(func() { close(l.closing) })
	if transport, ok := l.Transport.(raft.WithClose); ok {
		return transport.Close()
	}
	return nil
}
