package cluster

import (
	"encoding/json"
	"time"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file shares the headroom among trees. Children are deleted only with their root, so trees that
// all grew at once would fill the state before any of them could free it. ADR 0033.

const (
	// freeSpawnLevel applies to the children of all trees, whatever is reserved. It leaves room for the
	// parents that were running when the state reached its quota.
	freeSpawnLevel = 110
	// sharedSpawnLevel does too, and includes reservedBytes. Above it, one tree at a time spawns.
	sharedSpawnLevel = 130
)

// reservedBytes is the memory that the queued children may take without asking, because a small result
// is accepted at any level.
func reservedBytes(v fsm.View) uint64 { return uint64(v.QueuedChildren()) * smallCommand }

const (
	// idleTreeTimeout is how long a tree keeps its turn while all of its jobs are waiting.
	idleTreeTimeout = 2 * time.Second
	// longestYieldMs is the longest delay of a job that has yielded. Such a job keeps its tree's turn, which
	// would otherwise pass from tree to tree until all have grown and none has finished.
	longestYieldMs = 10_000
	// treeCheckInterval is how often the leader looks at the tree's jobs.
	treeCheckInterval = 50 * time.Millisecond
)

// spawnTurn is the tree that may spawn above sharedSpawnLevel. It is zero if there is none.
type spawnTurn struct {
	rootID                         string
	spawnedAt, activeAt, checkedAt time.Time
}

// review ends the turn of a tree that has finished or is waiting.
func (t *spawnTurn) review(v fsm.View) {
	if t.rootID == "" {
		return
	}
	now := time.Now()
	if now.Sub(t.checkedAt) >= treeCheckInterval {
		t.checkedAt = now
		if v.TreeActive(t.rootID, longestYieldMs) {
			t.activeAt = now
		}
	}
	if !inProgress(v.Process(t.rootID)) || now.Sub(t.activeAt) >= idleTreeTimeout || now.Sub(t.spawnedAt) >= holdTimeout {
		*t = spawnTurn{}
	}
}

// admitsChild reports whether it is the turn of a new child's tree.
func (q *quotaCheck) admitsChild(child *registry.ProcessRegistration) bool {
	// The parents of these cannot wait: a submission would fail its step, and a cleanup has a time limit.
	if child.Parent == nil || child.Parent.Cleanup || child.Parent.Compensating {
		return true
	}
	committed := q.expected + reservedBytes(q.View)
	if q.below(freeSpawnLevel) || committed < health.Share(q.quota, sharedSpawnLevel) {
		return true
	}
	root := q.Root(child.Provenance.CausedBy.ProcessID)
	switch {
	case root == nil:
		return true // the tree is being canceled
	case q.spawner.rootID != "" && q.spawner.rootID != root.ID:
		return false
	case root.Descendants == nil && committed >= health.Share(q.quota, firstAttemptLevel):
		return false // the trees that have begun need the rest
	}
	now := time.Now()
	q.spawner = spawnTurn{rootID: root.ID, spawnedAt: now, activeAt: now}
	return true
}

// These bound what joinsChildren admits, in proportion to the children that were admitted before.
const (
	maxJoinBytes    = 4 << 10
	entriesPerChild = 3
	spareEntries    = 100
)

// joinsChildren reports whether an event only records how children have ended. It is accepted at any
// level, because their results were, and the tree cannot be deleted until its parent has got past them.
func (q *quotaCheck) joinsChildren(parent *registry.ProcessRecord, event *fsm.AppendEvent) bool {
	children := parent.Descendants
	if children == nil || event.EventType != rules.EventStep || len(event.Payload) > maxJoinBytes {
		return false
	}
	var entry journal.Entry
	if json.Unmarshal(event.Payload, &entry) != nil {
		return false
	}
	childFailed := entry.Kind == journal.KindFailure && entry.Child != ""
	if !childFailed && entry.Kind != journal.KindJoined && entry.Kind != journal.KindSelected && entry.Kind != journal.KindTrace {
		return false
	}
	entries, _ := q.CountEventsThrough(parent.ID, rules.EventStep, registry.MaxEventSequence)
	count := children.Running + children.Completed + children.Failed + children.Cancelled + children.Abandoned
	limit := entriesPerChild*count + spareEntries
	if rules.WritesTurns(parent) {
		limit *= 2 // each entry may have its own turns entry
	}
	return entries < limit
}
