package health

import (
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// Sizes of the state, in percent of its quota.
const (
	// WhenFullPercent is where a retention rule may begin to delete successful processes early.
	WhenFullPercent = 70
	// QuotaAlarmPercent is where an alarm is raised.
	QuotaAlarmPercent = 80
	// LowHeadroomPercent is where fresh jobs begin to start one at a time.
	LowHeadroomPercent = 120
	// QuotaCeilingPercent is the end of the headroom.
	QuotaCeilingPercent = 150
)

// fullSoon and fullUrgent apply to the forecast time until the state reaches its quota.
const (
	fullSoon   = 14 * 24 * time.Hour
	fullUrgent = 2 * 24 * time.Hour
)

const moreMemory = "give the nodes more memory and a larger --state-quota"

// Share returns a percentage of the quota. It saturates instead of overflowing.
func Share(quota, percent uint64) uint64 { return min(quota, 1<<56) * percent / 100 }

// QuotaFits reports whether a machine can hold a state at its ceiling twice, as it must while it
// installs a snapshot. A memory size of 0 is unknown.
func QuotaFits(quota, memory uint64) bool {
	return memory == 0 || Share(quota, 2*QuotaCeilingPercent) <= memory
}

func (c *Checker) memory(m *registry.MemberStatus) {
	if !QuotaFits(m.StateQuota, m.MemoryBytes) {
		c.add(registry.SeverityWarning, "memory", m.ID,
			fmt.Sprintf("the state quota of %d MiB needs %d MiB of memory, but the node has %d MiB", m.StateQuota>>20, Share(m.StateQuota, 2*QuotaCeilingPercent)>>20, m.MemoryBytes>>20),
			fmt.Sprintf("set --state-quota to %dMiB, or add memory", m.MemoryBytes/4>>20))
	}
	var waiting string
	if m.RetentionWaitMs > 0 {
		waiting = fmt.Sprintf("; after the last leader change, retention rules delete nothing for another %v", (time.Duration(m.RetentionWaitMs) * time.Millisecond).Round(time.Second))
	}
	retain := "delete finished processes with a retention rule (holdfast retention set --help), or " + moreMemory
	afterPrune := "then set a retention rule (holdfast retention set --help), or " + moreMemory + waiting
	if c.deletesWhenFull {
		retain = "above 70%, retention deletes only successful jobs of the minimum age: if others fill the state, run or delete those, or " + moreMemory + waiting
		afterPrune = retain
	}
	switch percent := m.StateBytes / max(1, m.StateQuota/100); {
	case m.StateQuota == 0:
	case percent < QuotaAlarmPercent:
		full := time.UnixMilli(int64(m.StateFullMs)).UTC()
		if left := full.Sub(c.Now); m.ID == c.Status.Leader && m.StateFullMs > 0 && left < fullSoon {
			// Growth is expected until retention by size has had its turn.
			expected := c.deletesWhenFull && (percent <= WhenFullPercent || m.RetentionWaitMs > 0)
			severity := registry.SeverityNotice
			if left < fullUrgent && !expected {
				severity = registry.SeverityWarning
			}
			c.add(severity, "memory", m.ID, "at the last day's growth rate, the state will reach its memory quota on "+full.Format(time.DateTime+" UTC"), retain)
		}
	case percent >= 100 && m.ID == c.Status.Leader:
		text := fmt.Sprintf("the state has reached its quota (%d%%): new jobs are rejected", percent)
		if percent >= LowHeadroomPercent {
			text += ", queued jobs start one at a time, and running jobs may be waiting to store their results"
		}
		advice := "free memory now: holdfast process prune --older-than 1h (use a shorter age if that finds nothing; cancel jobs if none has finished); " + afterPrune
		if c.Archive.BacklogBytes > m.StateBytes/2 {
			advice = "most of it is waiting for the archive, and no prune frees that: see holdfast archive status, or " + moreMemory
		}
		c.add(registry.SeverityCritical, "memory", m.ID, text, advice)
	default:
		c.add(registry.SeverityWarning, "memory", m.ID, fmt.Sprintf("the state uses %d%% of its memory quota", percent), retain)
	}
}
