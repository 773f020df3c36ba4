package health

import (
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// lost reports acknowledged writes that one member has and the cluster has lost.
func (c *Checker) lost(m *registry.MemberStatus) {
	if m.Lost.Folder == "" {
		return
	}
	text := "acknowledged writes "
	if m.Lost.FromMs > 0 {
		text += "from " + FormatMs(m.Lost.FromMs) + " "
	}
	if m.Lost.ToMs > 0 {
		text += "to " + FormatMs(m.Lost.ToMs) + " "
	}
	text += "were lost "
	if m.Lost.LastIndex > 0 {
		text += fmt.Sprintf("up to revision %d ", m.Lost.Revision)
	}
	text += "because other nodes no longer have them"
	if m.Lost.LastIndex > 0 {
		text += ": " + DescribeDivergence(&m.Lost)
	}
	c.add(registry.SeverityCritical, "history", m.ID, text,
		"on the host of "+m.ID+", review the lost writes, resubmit them, then delete their directory. To list them: holdfast inspect --data-dir "+rules.ShellWord(m.Lost.Folder))
}

// missing reports writes that clients have seen and the cluster has lost.
func (c *Checker) missing() {
	if lost := c.Status.Missing(); lost.Revision > 0 {
		c.add(registry.SeverityCritical, "history", "",
			fmt.Sprintf("acknowledged writes were lost, first reported by a client at %s: `%s` has seen revision %d, which is missing from the state; affected clients get no work",
				time.UnixMilli(int64(lost.SinceMs)).UTC().Format(time.DateTime+" UTC"), lost.OwnerID, lost.Revision),
			"a data directory was rolled back to an earlier copy: find out which one and what is missing, then proceed without those writes: holdfast cluster accept-loss")
	}
}

// DescribeDivergence describes how a node's log differs from the leader's, for use in messages.
func DescribeDivergence(lost *registry.LostEntries) string {
	entries := fmt.Sprintf("up to %d", lost.LastIndex)
	if lost.FirstIndex > 0 {
		entries = fmt.Sprintf("%d to %d", lost.FirstIndex, lost.LastIndex)
	}
	return fmt.Sprintf("this node has log entries %s of term %d, but leader %s of term %d has conflicting entries", entries, lost.Term, lost.Leader, lost.LeaderTerm)
}

// FormatMs formats epoch milliseconds for a message.
func FormatMs(ms uint64) string { return time.UnixMilli(int64(ms)).UTC().Format(time.RFC3339) }
