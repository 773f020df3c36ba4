package health

import (
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// The archive's backlog is reported by its age, or by its size in percent of the state quota.
const (
	archiveLag             = 5 * time.Minute
	archiveWarningPercent  = 20
	archiveCriticalPercent = 50
	// archiveProblemLag applies while the archiver reports an error. It exceeds the default linger.
	archiveProblemLag = 30 * time.Second
)

func (c *Checker) archive() {
	a := &c.Archive
	lag, percent := time.Duration(a.LagMs)*time.Millisecond, uint64(0)
	if leader := c.leader(); leader != nil && leader.StateQuota > 0 {
		percent = a.BacklogBytes / max(1, leader.StateQuota/100)
	}
	failing := a.Problem != "" && lag >= archiveProblemLag
	severity := registry.SeverityWarning
	switch {
	case percent >= archiveCriticalPercent:
		severity = registry.SeverityCritical
	case percent < archiveWarningPercent && lag < archiveLag && !failing:
		return
	}
	text := fmt.Sprintf("the archive is %v behind: %d finished jobs are waiting, whose %.1f MiB (%d%% of the memory quota) no prune can free",
		lag.Round(time.Second), a.Last-a.Cursor.Position, float64(a.BacklogBytes)/(1<<20), percent)
	if a.Problem != "" {
		text += "; the archiver reported: " + a.Problem
	}
	c.add(severity, "archive", "", text,
		"check that the archiver is running and can write to its database: holdfast archive status; to give up what it has not stored, see: holdfast archive drop --help")
}
