package cluster

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Event and change streams read the local state, on leader and followers alike. A follower may be
// lagging, so if a process or cursor is unknown, the caller must call CatchUp and read again.

// WatchEvents returns the next events of a watch without blocking. Errors: InvalidArgument,
// NotFound, LifeEnded, PermissionDenied, Corrupt.
func (n *Node) WatchEvents(caller *registry.Caller, watch registry.EventWatch) (events registry.WatchedEvents, err error) {
	if err := rules.ValidateEventWatch(watch); err != nil {
		return events, err
	}
	if err := n.replica.notBroken(); err != nil {
		return events, err
	}
	n.replica.machine.Read(func(v fsm.View) {
		if !v.MayUse(caller, watch.ProcessID) {
			err = registry.Errorf(registry.CodePermissionDenied, registry.Fields{ProcessID: watch.ProcessID}, "%s is not allowed to read process `%s`", caller.Name, watch.ProcessID)
			return
		}
		events, err = v.WatchEvents(watch)
	})
	return events, err
}

// FollowProcess calls wake whenever this node applies an entry that may have changed the process,
// until unfollow is called. Entries applied before FollowProcess returns may not cause a call. wake
// must not block, follow or unfollow.
func (n *Node) FollowProcess(processID string, wake func()) (unfollow func()) {
	return n.replica.hub.Follow(processID, wake)
}

// WatchChanges returns the next changes after a cursor. If there are none, it returns a channel
// that is closed when there may be some. For the zero cursor it returns the current one. Errors:
// Compacted, Corrupt.
func (n *Node) WatchChanges(after registry.ChangeCursor) (registry.WatchedChanges, <-chan struct{}, error) {
	if err := n.replica.notBroken(); err != nil {
		return registry.WatchedChanges{}, nil, err
	}
	// Read the state first, since the hub is never ahead of it.
	p := n.replica.position()
	present := registry.ChangeCursor{ClusterID: p.ClusterID, Revision: p.Revision}
	if after == (registry.ChangeCursor{}) {
		return registry.WatchedChanges{Cursor: present}, nil, nil
	}
	if after.ClusterID != present.ClusterID || after.Revision > present.Revision {
		return registry.WatchedChanges{}, nil, compacted("cursor %v belongs to a different history; this cluster is at %v", after, present)
	}
	changes, more, kept := n.replica.hub.After(after.Revision)
	if !kept {
		return registry.WatchedChanges{}, nil, compacted("the changes after cursor %v have been compacted", after)
	}
	if len(changes) > 0 {
		after.Revision = changes[len(changes)-1].Revision
	}
	return registry.WatchedChanges{Changes: changes, Cursor: after}, more, nil
}

func compacted(format string, args ...any) error {
	return registry.Errorf(registry.CodeCompacted, registry.Fields{Field: "cursor"},
		"%s: get the current cursor, list what you need, and resume from that cursor", fmt.Sprintf(format, args...))
}

func (r *replica) notBroken() error {
	if r.broken.Load() {
		return registry.Errorf(registry.CodeCorrupt, registry.Fields{}, "node %s: %v", r.config.ID, errBroken)
	}
	return nil
}
