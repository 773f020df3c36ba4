package health

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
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

// Unmatched is like [Checker.Unserved] for the jobs that need a newer client library.
func (c *Checker) Unmatched(kinds []registry.WorkCount) {
	for _, k := range kinds[:min(len(kinds), maxUnservedFindings)] {
		c.add(registry.SeverityNotice, "workers", "", fmt.Sprintf("no worker of the kind %q has the client library for some of its jobs (%d ready)", rules.CutText(k.Kind, maxKindBytes), k.Ready),
			"start a worker with the current client library and the highest handler version that the kind has had")
	}
}

// Unreplayable warns of the plain jobs that an upgrade or a rollback of workers has left behind.
func (c *Checker) Unreplayable(counts []registry.JournalCount) {
	for _, k := range counts[:min(len(counts), maxUnservedFindings)] {
		text := fmt.Sprintf("no worker of the kind %q can replay the journals of some of its jobs (%d ready)", rules.CutText(k.Kind, maxKindBytes), k.Ready)
		advice := fmt.Sprintf("start a %q worker with the current client library and at least their handler version", k.Language)
		if k.Language == "" {
			advice = "run a worker of release 0.7.0 with at least their handler version until they have finished; list them with: holdfast job outdated"
		}
		c.add(registry.SeverityWarning, "workers", "", text, advice)
	}
}

// HandlerVersions reports the unfinished jobs whose handler version is above that of every worker. It
// gives a command instead of their IDs, which a monitor may not see.
func (c *Checker) HandlerVersions(counts []registry.HandlerVersionCount) {
	stranded := slices.DeleteFunc(slices.Clone(counts), func(v registry.HandlerVersionCount) bool { return !v.NeedsNewerWorker })
	for _, v := range stranded[:min(len(stranded), maxUnservedFindings)] {
		list := fmt.Sprint("holdfast job list --handler-version ", v.Version)
		if len(v.Kind) <= maxKindBytes {
			list += " --kind " + rules.ShellWord(v.Kind)
		}
		c.add(registry.SeverityNotice, "workers", "",
			fmt.Sprintf("no worker %s for the jobs of the kind %q with handler version %d (%d unfinished)",
				rules.MissingHandler(v, counts), rules.CutText(v.Kind, maxKindBytes), v.Version, v.Unfinished),
			"start a worker with that version or a higher one; list the jobs with: "+list)
	}
	if more := len(stranded) - maxUnservedFindings; more > 0 {
		c.add(registry.SeverityNotice, "workers", "", fmt.Sprintf("more handler versions have jobs and no worker that is new enough: at least %d", more), "list them: holdfast worker list")
	}
}

// Hung reports the workers whose handlers have not returned after their attempts were over.
func (c *Checker) Hung(workers uint64) {
	if workers > 0 {
		c.add(registry.SeverityNotice, "workers", "", fmt.Sprintf("workers have hung handlers, and may run out of slots: %d", workers),
			"find them with holdfast worker list, read their logs, and restart them")
	}
}

// Stranded reports the at-most-once jobs that have lost their leases. A caller that may not read jobs
// gets only their number.
func (c *Checker) Stranded(state fsm.View, readsJobs bool) {
	first, count := state.Stranded(maxUnservedFindings)
	if count == 0 {
		return
	}
	text, id := fmt.Sprintf("at-most-once jobs whose leases have expired, and that no worker will end: %d", count), "ID"
	if readsJobs {
		text, id = fmt.Sprintf("%s, first %q", text, first), rules.ShellOperand(first[0])
	}
	c.add(registry.SeverityNotice, "once", "", text, "check whether each has had its effect, then end it: holdfast job cancel --force "+id)
}
