package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The reads for streams of events and changes. They read the state of this node, whoever
// leads. A follower may be behind: if a process or a cursor is unknown here, the caller
// has to CatchUp and read again.

// WatchEvents reads the next events of a watch, without a wait for any. Errors:
// InvalidArgument, NotFound, LifeEnded, PermissionDenied, Corrupt.
func (n *Node) WatchEvents(caller *registry.Caller, watch registry.EventWatch) (events registry.WatchedEvents, err error) {
	if err := rules.ValidateEventWatch(watch); err != nil {
		return events, err
	}
	if err := n.notBroken(); err != nil {
		return events, err
	}
	n.replica.machine.Read(func(v fsm.View) {
		if !v.MayUse(caller, watch.ProcessID) {
			err = registry.Errorf(registry.CodePermissionDenied, registry.Fields{ProcessID: watch.ProcessID}, "%s may not see process `%s`", caller.Name, watch.ProcessID)
			return
		}
		events, err = v.WatchEvents(watch)
	})
	return events, err
}

// FollowProcess has wake called after this node has applied an entry that may have changed
// the process, until unfollow is called. There may be no call for entries that were applied
// before FollowProcess returned. wake must return at once, and must not follow or unfollow.
func (n *Node) FollowProcess(processID string, wake func()) (unfollow func()) {
	return n.replica.hub.Follow(processID, wake)
}

// WatchChanges reads the next changes behind a cursor. When there are none yet
// it returns a channel that is closed as soon as there may be. For the zero
// cursor it returns the present one. Errors: Compacted, Corrupt.
func (n *Node) WatchChanges(after registry.ChangeCursor) (registry.WatchedChanges, <-chan struct{}, error) {
	if err := n.notBroken(); err != nil {
		return registry.WatchedChanges{}, nil, err
	}
	// The state first: the window is never ahead of it.
	p := n.replica.position()
	present := registry.ChangeCursor{ClusterID: p.ClusterID, Revision: p.Revision}
	if after == (registry.ChangeCursor{}) {
		return registry.WatchedChanges{Cursor: present}, nil, nil
	}
	if after.ClusterID != present.ClusterID || after.Revision > present.Revision {
		return registry.WatchedChanges{}, nil, compacted("the cursor %v is of another history than this cluster's, which is at %v", after, present)
	}
	changes, more, kept := n.replica.hub.After(after.Revision)
	if !kept {
		return registry.WatchedChanges{}, nil, compacted("the changes behind the cursor %v are no longer kept", after)
	}
	if len(changes) > 0 {
		after.Revision = changes[len(changes)-1].Revision
	}
	return registry.WatchedChanges{Changes: changes, Cursor: after}, more, nil
}

func compacted(format string, args ...any) error {
	return registry.Errorf(registry.CodeCompacted, registry.Fields{Field: "cursor"},
		"%s: take the present cursor, list what you need, and go on from that cursor", fmt.Sprintf(format, args...))
}

func (n *Node) notBroken() error {
	if n.replica.broken.Load() {
		return registry.Errorf(registry.CodeCorrupt, registry.Fields{}, "node %s: %v", n.config.ID, errBroken)
	}
	return nil
}

// CatchUp returns once this node has applied every write that was acked before
// the call, whichever node leads. Errors: NotLeader, NoLeader.
func (n *Node) CatchUp(ctx context.Context) error {
	if n.leadership.Load() != nil {
		return n.readBarrier(ctx)
	}
	leader := n.notLeader()
	if leader.Fields.LeaderID == "" {
		return leader
	}
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, maxReadWait)
		defer cancel()
	}
	index, err := n.config.Peers.ReadIndex(ctx, leader.Fields.LeaderID)
	if err == nil {
		err = n.replica.awaitApplied(ctx, index)
	}
	var refusal *registry.Error
	if err == nil || errors.As(err, &refusal) {
		return err
	}
	return registry.Errorf(registry.CodeNoLeader, registry.Fields{},
		"node %s could not learn in time how far it is behind the leader, try again: %v", n.config.ID, err)
}

// ReadIndex returns a log index. A node that has applied it has applied every write that was
// acked before the call. Errors: NotLeader, NoLeader.
func (n *Node) ReadIndex(ctx context.Context) (uint64, error) {
	if err := n.readBarrier(ctx); err != nil {
		return 0, err
	}
	return n.replica.applied.Load(), nil
}

// TokenOf returns the token of a secret, nil if there is none that is valid. A node
// that has lost sight of the leader does not know which were revoked: it knows none.
func (n *Node) TokenOf(secret string) *registry.Token {
	if n.lastContactMs() > maxTokenContactMs {
		return nil
	}
	return n.LastTokenOf(secret)
}

// LastTokenOf is TokenOf for calls that ask this node about itself. They are answered also
// if the node has not heard a leader for long, by the tokens that it knows.
func (n *Node) LastTokenOf(secret string) (token *registry.Token) {
	n.replica.machine.Read(func(v fsm.View) { token = v.TokenOf(secret, n.config.Clock.WallMs()) })
	return token
}

// maxTokenContactMs is how long this node may hear nothing from a leader before TokenOf
// accepts no token.
const maxTokenContactMs = 5000

// LastContactMs is the time since this node heard from the leader, 0 on the
// leader itself.
func (n *Node) LastContactMs() uint64 { return n.lastContactMs() }
