package health

import (
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// lost reports acknowledged writes that one member has and the cluster has lost.
func (c *Checker) lost(m *registry.MemberStatus) {
	if m.Lost.Folder == "" {
		return
	}
	text := "acknowledged writes "
	if m.Lost.FromMs > 0 {
		text += "from " + atMs(m.Lost.FromMs) + " "
	}
	if m.Lost.ToMs > 0 {
		text += "to " + atMs(m.Lost.ToMs) + " "
	}
	text += "are lost, "
	if m.Lost.LastIndex > 0 {
		text += fmt.Sprintf("up to revision %d, ", m.Lost.Revision)
	}
	text += "since other nodes forgot them"
	if m.Lost.LastIndex > 0 {
		text += ": " + DescribeDivergence(&m.Lost)
	}
	c.add(registry.SeverityCritical, "history", m.ID, text,
		"on the machine of "+m.ID+", see what is missing: holdfast inspect --data-dir "+m.Lost.Folder+" ; write it again, then delete that folder")
}

// missing reports writes that clients have seen and the cluster has lost.
func (c *Checker) missing() {
	if lost := c.Status.Missing(); lost.Revision > 0 {
		c.add(registry.SeverityCritical, "history", "",
			fmt.Sprintf("acknowledged writes are lost, which clients know of since %s: `%s` has seen revision %d, and the state does not have it. Such clients get no work",
				time.UnixMilli(int64(lost.SinceMs)).UTC().Format(time.DateTime+" UTC"), lost.OwnerID, lost.Revision),
			"a data folder came back from an old copy: find it, and what is missing. Then go on without that: holdfast cluster accept-loss")
	}
}

// DescribeDivergence describes how a node's log differs from the leader's, for use in messages.
func DescribeDivergence(lost *registry.LostEntries) string {
	entries := fmt.Sprintf("up to %d", lost.LastIndex)
	if lost.FirstIndex > 0 {
		entries = fmt.Sprintf("%d to %d", lost.FirstIndex, lost.LastIndex)
	}
	return fmt.Sprintf("it has log entries %s of term %d, and leader %s of term %d has others in their place", entries, lost.Term, lost.Leader, lost.LeaderTerm)
}

func atMs(ms uint64) string { return time.UnixMilli(int64(ms)).UTC().Format(time.RFC3339) }
