package fsm

import "github.com/holdfast-registry/holdfast/registry"

// This file holds what a retention rule allows while the state is nearly full. See spec A29.

// expendable reports whether the rule of a process lets the leader delete the process to make room.
func (s *state) expendable(p *process, nowMs uint64) bool {
	afterMs := s.ruleOf(p).WhenFullAfterMs
	return afterMs != nil && p.succeeded() && addClamped(p.updatedAtMs, *afterMs, 0) <= nowMs && s.archive.find(p) == nil
}

// mergeWhenFull returns the rule to store. A client that omits WhenFullAfterMs may not know of it.
func mergeWhenFull(written, stored registry.RetentionRule) registry.RetentionRule {
	switch {
	case written.WhenFullAfterMs == nil:
		written.WhenFullAfterMs = stored.WhenFullAfterMs
	case *written.WhenFullAfterMs == 0:
		written.WhenFullAfterMs = nil
	}
	return written
}

func (r *RetentionPass) makesRoom() bool { return r.TargetBytes > 0 }

// reachesTarget reports whether a pass that makes room has found enough.
func (c *retentionScan) reachesTarget() bool {
	return c.makesRoom() && c.remainingBytes <= c.TargetBytes
}

// countRoom counts the memory of a root's tree as freed. It returns false instead if a part of the tree
// is in the archive's backlog, as a child can be that finished after its root.
func (c *retentionScan) countRoom(root *process) bool {
	bytes, inBacklog := c.measureTree(root)
	if inBacklog {
		return false
	}
	c.remainingBytes -= min(c.remainingBytes, bytes)
	if !c.state.periodElapsed(root, c.NowMs) {
		c.NewestEarlyMs = max(c.NewestEarlyMs, root.updatedAtMs)
	}
	return true
}

func (c *retentionScan) measureTree(p *process) (bytes uint64, inBacklog bool) {
	bytes, inBacklog = uint64(p.bytes), c.state.archive.find(p) != nil
	c.state.eachChild(p.firstLife(), stageFinished, func(child *process) bool {
		// Without a backlog the rest of a large tree does not matter, since the page ends with this root.
		if inBacklog || c.looked >= maxLooked && c.state.archive.backlog.Len() == 0 {
			return false
		}
		c.looked++
		var childBytes uint64
		childBytes, inBacklog = c.measureTree(child)
		bytes += childBytes
		return true
	})
	return bytes, inBacklog
}
