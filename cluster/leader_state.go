package cluster

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// leaderState knows who leads the cluster, and whether this node serves as its leader.
type leaderState struct {
	*env
	raft       *localRaft
	replica    *replica
	handshakes *handshaker
	// leadership is set while this node serves as leader.
	leadership  atomic.Pointer[leadership]
	handingOver atomic.Bool

	mu sync.Mutex
	// changed is closed and replaced by announce.
	changed chan struct{}
}

// known returns the leader as known to this node.
func (l *leaderState) known() (id, addr string) {
	if id = l.raft.leaderID(); id != "" {
		addr = l.handshakes.addressOf(id)
	}
	return id, addr
}

// isServing reports whether this node is serving as leader right now.
func (l *leaderState) isServing() bool { return l.leadership.Load() != nil }

// takeoverWait is how long calls wait for a newly elected leader to start serving. That is almost
// immediate, unless it has a long log to replay.
const takeoverWait = time.Second

// serving returns this node's leadership, or nil if it is not the leader. Followers forward calls
// to a new leader before it serves, so such calls wait here.
func (l *leaderState) serving(ctx context.Context) *leadership {
	if r := l.leadership.Load(); r != nil || l.raft.State() != raft.Leader {
		return r
	}
	ctx, cancel := context.WithTimeout(ctx, takeoverWait)
	defer cancel()
	for {
		changed := l.changes()
		if r := l.leadership.Load(); r != nil || l.raft.State() != raft.Leader {
			return r
		}
		select {
		case <-changed:
		case <-l.closing:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

func (l *leaderState) changes() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

func (l *leaderState) announce() {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.changed)
	l.changed = make(chan struct{})
}

// stopServing stops serving as leader. It is idempotent.
func (l *leaderState) stopServing() {
	if r := l.leadership.Swap(nil); r != nil {
		r.end(l.notLeader)
		l.announce()
	}
}

// notLeader returns the error for a call that requires a serving leader.
func (l *leaderState) notLeader() *registry.Error {
	id, addr := l.known()
	fields := registry.Fields{LeaderID: id, LeaderAddr: addr}
	switch {
	case id == "":
		return registry.Errorf(registry.CodeNoLeader, fields, "nothing was changed: %s", l.handshakes.standstill())
	case id == l.config.ID:
		return registry.Errorf(registry.CodeNotLeader, registry.Fields{}, "node %s is the leader but is not serving yet: nothing was changed, try again", l.config.ID)
	default:
		return registry.Errorf(registry.CodeNotLeader, fields, "node %s is not the leader (the leader is %s at %s): nothing was changed", l.config.ID, id, addr)
	}
}

// answer fills in the caller's response metadata with the given position, or with the current one
// if at is nil.
func (l *leaderState) answer(ctx context.Context, at *fsm.Position) {
	info := registry.OptionsFrom(ctx).Answer
	if info == nil {
		return
	}
	*info = registry.AnswerInfo{LastContactMs: l.raft.lastContactMs()}
	// The leader and the term must be consistent, so read both again if the term has changed.
	for again := true; again; again = l.raft.CurrentTerm() != info.Term {
		info.Term = l.raft.CurrentTerm()
		info.LeaderID, info.LeaderAddr = l.known()
	}
	if at == nil {
		now := l.replica.position()
		at = &now
	}
	info.Revision, info.ClockMs, info.LeaseTimeMs, info.Word = at.Revision, at.ClockMs, at.LeaseTimeMs, at.Word
}

// sendsAhead reports whether entries may be replicated in parallel with the local write, which
// requires a serving leader and at least one other voter. Configuration changes are written first,
// because they change the quorum.
func (l *leaderState) sendsAhead(logs []*raft.Log) bool {
	// Raft may be nil until this node has first served as leader.
	if !l.isServing() || l.raft.State() != raft.Leader || slices.ContainsFunc(logs, func(entry *raft.Log) bool { return entry.Type != raft.LogCommand }) {
		return false
	}
	return slices.ContainsFunc(l.raft.servers(), func(s raft.Server) bool { return s.Suffrage == raft.Voter && string(s.ID) != l.config.ID })
}

// whileLeading runs a background task repeatedly while this node is the leader, waiting as long as
// the task asks between runs. A task must not write when nothing is due. failure is the log message
// for a failed run.
func (l *leaderState) whileLeading(task func(context.Context) (time.Duration, error), failure string) {
	failures := 0
	for wait := time.Second; retry.Sleep(l.living, wait); {
		led := l.leadership.Load()
		if led == nil {
			wait, failures = time.Second, 0
			continue
		}
		next, err := task(l.living)
		wait = next
		if err == nil {
			failures = 0
			continue
		}
		failures++
		if l.leadership.Load() == led && l.living.Err() == nil {
			wait = max(time.Second, retry.Delay(registry.AsError(err), failures))
			l.logger.Warn(failure, "error", err)
		}
	}
}
