package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// Retention reports a cluster without retention rules. It must be called before [Checker.Run].
func (c *Checker) Retention(all []registry.RetentionRule) {
	c.deletesWhenFull = len(all) > 0 && all[0].Kind == "" && all[0].WhenFullAfterMs != nil
	if len(all) == 0 {
		c.add(registry.SeverityNotice, "retention", "", "there is no retention rule, so finished jobs stay in memory until new ones are rejected",
			"set one, for example: holdfast retention set --completed 24h --failed 720h --when-full-after 1h")
	}
}

// earlyDeletions asks all members, because the leader may have changed within the hour.
func (c *Checker) earlyDeletions() {
	var ages []time.Duration
	for _, m := range c.Status.Members {
		if m.YoungestDeletedMs > 0 {
			ages = append(ages, time.Duration(m.YoungestDeletedMs)*time.Millisecond)
		}
	}
	if len(ages) > 0 {
		c.add(registry.SeverityNotice, "retention", "",
			fmt.Sprintf("in the last hour, successful jobs were deleted to make room after as little as %v, so a repeated submit is safe only for that long", slices.Min(ages).Truncate(time.Second)),
			"if clients retry for longer, "+moreMemory)
	}
}

func (c *Checker) setAside(m *registry.MemberStatus) {
	// A directory with lost writes has a finding of its own, and must be reviewed first.
	if m.SetAsideDirs > 0 && m.Lost.Folder == "" {
		c.add(registry.SeverityNotice, "erasure", m.ID, "the data directory has before-N directories, which keep the data of deleted jobs",
			"delete them once you no longer need the files from before the recovery; the node never does")
	}
}
