package health

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// maxUnservedFindings limits the number of kinds that are reported individually.
	maxUnservedFindings = 10
	maxKindBytes        = 80
)

// Unserved reports the kinds that have ready jobs and no worker. Call it before [Checker.Run].
// These are notices, because the cluster itself is healthy, workers may be scaled to zero on
// purpose, and an application may claim its processes by ID.
func (c *Checker) Unserved(kinds []registry.WorkCount) {
	kinds = slices.DeleteFunc(slices.Clone(kinds), func(k registry.WorkCount) bool { return k.Ready == 0 })
	for _, k := range kinds[:min(len(kinds), maxUnservedFindings)] {
		c.add(registry.SeverityNotice, "workers", "", fmt.Sprintf("no worker has asked for the kind %q (%d ready)", rules.CutText(k.Kind, maxKindBytes), k.Ready),
			"start a worker for it, or compare its spelling with the kinds in: holdfast worker list")
	}
	if more := len(kinds) - maxUnservedFindings; more > 0 {
		c.add(registry.SeverityNotice, "workers", "", fmt.Sprintf("more kinds have ready jobs and no worker: at least %d", more), "list them: holdfast worker list")
	}
}

// Unmatched is like [Checker.Unserved] for the jobs that need a newer worker than their kind has.
func (c *Checker) Unmatched(kinds []registry.WorkCount) {
	for _, k := range kinds[:min(len(kinds), maxUnservedFindings)] {
		c.add(registry.SeverityNotice, "workers", "", fmt.Sprintf("every worker of the kind %q is too old for some of its jobs (%d ready)", rules.CutText(k.Kind, maxKindBytes), k.Ready),
			"start a worker with the current client library and the highest handler version that the kind has had")
	}
}

// Hung reports the workers whose handlers have not returned after their attempts were over.
func (c *Checker) Hung(workers uint64) {
	if workers > 0 {
		c.add(registry.SeverityNotice, "workers", "", fmt.Sprintf("workers have hung handlers, and may run out of slots: %d", workers),
			"find them with holdfast worker list, read their logs, and restart them")
	}
}
