package archive

import "github.com/holdfast-registry/holdfast/registry"

type cursor = registry.ArchiveCursor

// A span is a row of archive_ranges: consecutive positions with one history ID. Each follows a cursor
// of another, so the spans form a tree, with a fork for each restore of the cluster.
type span struct {
	history, first, last uint64
	previous             cursor
}

func (s span) has(c cursor) bool {
	return c.History == s.history && s.first <= c.Position && c.Position <= s.last
}

// contents says which finishes a database has stored, including those that it has deleted since.
type contents struct {
	archiveID, clusterID string
	// tip is the newest finish of the cluster's current history, or zero before the first registration.
	tip   cursor
	spans []span
}

// belongsTo reports whether the database is new, or bound to the archive's cluster.
func (c *contents) belongsTo(archive *registry.Archive) bool {
	return c.clusterID == "" || c.clusterID == archive.ClusterID
}

// find returns the index of the span with a cursor, or -1.
func (c *contents) find(at cursor) int {
	for i := len(c.spans) - 1; i >= 0; i-- {
		if c.spans[i].has(at) {
			return i
		}
	}
	return -1
}

func (c *contents) has(at cursor) bool { return c.find(at) >= 0 }

// leadingTo returns, by index of the span, the last position that is tip or precedes it.
func (c *contents) leadingTo(tip cursor) map[int]uint64 {
	ends := make(map[int]uint64)
	for i := c.find(tip); i >= 0 && ends[i] == 0; i = c.find(tip) {
		ends[i], tip = tip.Position, c.spans[i].previous
	}
	return ends
}

// at returns the cursor with a position in the current history, or zero.
func (c *contents) at(position uint64) cursor {
	// Only a gap can lead to a span with higher positions, so the nearest one is right.
	for tip, steps := c.tip, 0; steps <= len(c.spans); steps++ {
		i := c.find(tip)
		if i < 0 || position > tip.Position {
			break
		}
		if position >= c.spans[i].first {
			return cursor{Position: position, History: tip.History}
		}
		tip = c.spans[i].previous
	}
	return cursor{}
}

// changes returns the positions that are lost if the tip moves, and those that no longer are.
func (c *contents) changes(tip cursor) (lost, regained []span) {
	before, after := c.leadingTo(c.tip), c.leadingTo(tip)
	for i, s := range c.spans {
		old, now := max(before[i], s.first-1), max(after[i], s.first-1)
		if now < old {
			lost = append(lost, span{history: s.history, first: now + 1, last: old})
		} else if now > old {
			regained = append(regained, span{history: s.history, first: old + 1, last: now})
		}
	}
	return lost, regained
}
