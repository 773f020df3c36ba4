package simtest

import (
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
)

// kind is the type of a Raft message.
type kind string

const (
	heartbeat       kind = "heartbeat"
	appendEntries   kind = "AppendEntries"
	installSnapshot kind = "InstallSnapshot"
	preVote         kind = "RequestPreVote"
	vote            kind = "RequestVote"
	timeoutNow      kind = "TimeoutNow"
)

// message is a Raft request or its response. from and to are those of the request in both cases.
type message struct {
	kind     kind
	from, to string
	response bool
	// entries is the number of log entries in an appendEntries request.
	entries int
}

// replicates reports whether the message carries the leader's log, or acknowledges it.
func (m message) replicates() bool { return m.kind == appendEntries || m.kind == installSnapshot }

// errLost is what Raft sees of a lost message.
var errLost = errors.New("the message was lost")

// maxHold is how long Raft waits for a response.
const maxHold = 10 * time.Second

// interceptors delay and drop single Raft messages. The network cannot, because it sees only TLS.
type interceptors struct {
	mu     sync.Mutex
	active []*func(message) error
}

// intercept calls f for every message until remove is called. f delays the message by blocking, and
// drops it by returning an error.
func (i *interceptors) intercept(f func(message) error) (remove func()) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.active = append(slices.Clone(i.active), &f)
	return func() {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.active = slices.DeleteFunc(slices.Clone(i.active), func(other *func(message) error) bool { return other == &f })
	}
}

// drop loses the matching messages until stop is called.
func (i *interceptors) drop(matches func(message) bool) (stop func()) {
	return i.intercept(func(m message) error {
		if !matches(m) {
			return nil
		}
		time.Sleep(simnet.MaxLatency)
		return errLost
	})
}

// hold delays the matching messages until release is called, which may happen more than once.
func (i *interceptors) hold(matches func(message) bool) (release func()) {
	released := make(chan struct{})
	remove := i.intercept(func(m message) error {
		if !matches(m) {
			return nil
		}
		select {
		case <-released:
			return nil
		case <-time.After(maxHold):
			return errLost
		}
	})
	return sync.OnceFunc(func() {
		remove()
		close(released)
	})
}

func (i *interceptors) pass(m message) error {
	i.mu.Lock()
	active := i.active
	i.mu.Unlock()
	for _, f := range active {
		if err := (*f)(m); err != nil {
			return err
		}
	}
	return nil
}

// raftTransport shows a node's outgoing Raft calls to the interceptors and to the invariants.
type raftTransport struct {
	*raft.NetworkTransport
	process *process
}

func (t raftTransport) call(m message, to raft.ServerID, send func() error) error {
	m.from, m.to = t.process.id, string(to)
	messages := &t.process.simulation.messages
	if t.process.exited() {
		return errLost
	}
	if err := messages.pass(m); err != nil {
		return err
	}
	if err := send(); err != nil {
		return err
	}
	m.response = true
	return messages.pass(m)
}

// AppendEntries implements [raft.Transport].
func (t raftTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	m := message{kind: appendEntries, entries: len(args.Entries)}
	if args.PrevLogEntry == 0 && m.entries == 0 && args.LeaderCommitIndex == 0 {
		m.kind = heartbeat
	}
	t.process.leads(args.Term)
	return t.call(m, id, func() error { return t.NetworkTransport.AppendEntries(id, target, args, resp) })
}

// InstallSnapshot implements [raft.Transport].
func (t raftTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	err := t.call(message{kind: installSnapshot}, id, func() error {
		defer t.process.simulation.watchState(string(id))()
		return t.NetworkTransport.InstallSnapshot(id, target, args, resp, data)
	})
	if err == nil && resp.Success {
		t.process.installed(installation{follower: string(id), term: args.Term, index: args.LastLogIndex})
	}
	return err
}

// RequestPreVote implements [raft.WithPreVote].
func (t raftTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.call(message{kind: preVote}, id, func() error {
		sent := time.Now()
		err := t.NetworkTransport.RequestPreVote(id, target, args, resp)
		if err == nil && !resp.Granted {
			t.process.deniedPreVote(string(id), args, sent)
		}
		return err
	})
}

// RequestVote implements [raft.Transport].
func (t raftTransport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	began := time.Now()
	return t.call(message{kind: vote}, id, func() error {
		delayed := time.Since(began) > 0
		err := t.NetworkTransport.RequestVote(id, target, args, resp)
		// Raft's pooled connections may have broken during a delay.
		for tries := 0; delayed && err != nil && tries < 3; tries++ {
			err = t.NetworkTransport.RequestVote(id, target, args, resp)
		}
		return err
	})
}

// TimeoutNow implements [raft.Transport].
func (t raftTransport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.call(message{kind: timeoutNow}, id, func() error { return t.NetworkTransport.TimeoutNow(id, target, args, resp) })
}
