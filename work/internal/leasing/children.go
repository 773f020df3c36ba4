package leasing

import (
	"context"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file reads the outputs of spawned children. A result is not copied into the journal, because
// it never changes and the child is deleted only with its parent. A failure is, because the child
// may be continued. Spec 9.9.

// ChildCache is what an attempt knows of the job's children. The journal's lock guards it.
type ChildCache struct {
	Finished map[string]*jobs.FinishedChild
	// Found gets the ID of each child that a read adds to Finished.
	Found []string
	// spawned counts the children, and detached has the IDs of those that are.
	spawned  int
	detached map[string]bool
	// log is nil until the first lookup.
	log *childLog
	// gets counts the children that were read singly, and listed is set after the first list.
	gets   int
	listed bool
}

const (
	// maxSingleReads is how many children are always read one by one rather than from a list.
	maxSingleReads = 8
	// recordsPerRead is how many records of a list cost about as much as reading one singly.
	recordsPerRead = 10
)

// forNewAttempt leaves out the finished children, since those that have failed may be continued.
func (c *ChildCache) forNewAttempt() ChildCache {
	return ChildCache{Finished: make(map[string]*jobs.FinishedChild), spawned: c.spawned, detached: c.detached, log: c.log}
}

func (c *ChildCache) noteSpawn(spawn *journal.Entry) {
	c.spawned++
	if !spawn.Detached {
		return
	}
	if c.detached == nil {
		c.detached = make(map[string]bool)
	}
	c.detached[spawn.Child] = true
}

// LookUpChildren looks up those of the children that are not known to have finished. With all, it also
// finds the others that have finished since the last list.
func (a *Attempt) LookUpChildren(ctx context.Context, ids []string, all bool) (err error) {
	if len(ids) == 0 && !all {
		return nil
	}
	cache := &a.Journal.Children
	if cache.log == nil {
		cache.log = a.Shared.Journals.childLogOf(a.Process.ID, a.Journal.Origin)
	}
	read := cache.log.plan(ids, cache.Finished, cache.detached)
	if len(read.unknown) == 0 && !all {
		return nil
	}
	// A replay that passes many single waits lists the children once.
	list := all || len(read.unknown) > maxSingleReads || !cache.listed && cache.gets >= maxSingleReads
	maxGets := max(maxSingleReads, cache.spawned/recordsPerRead)
	var found foundChildren
	ctx = a.WhileLeased(ctx)
	a.Journal.Unlocked(func() {
		err = RetryWhileTrusted(ctx, a.Lease, func(ctx context.Context) (err error) {
			found, err = a.fetchChildren(ctx, read, list, maxGets)
			return err
		})
	})
	// The cancel request may not have reached this worker yet. The handler must learn of it first, or
	// it would take the end of its children for their failure, and skip its cleanup.
	stopped := func(child *jobs.FinishedChild) bool { return child.ByParent }
	if err == nil && slices.ContainsFunc(slices.Collect(maps.Values(found.finished)), stopped) && !a.Owner.StopRequested() {
		err = a.ReadJournal(ctx, a.Journal.Reads+1)
	}
	if err != nil {
		return err
	}
	cache.gets, cache.listed = cache.gets+len(read.unknown), cache.listed || list
	for id, child := range found.finished {
		if cache.Finished[id] == nil {
			cache.Found = append(cache.Found, id)
		}
		cache.Finished[id] = child
	}
	cache.log.add(found.finished, cache.detached, found.untilMs)
	a.Shared.Journals.keepChildLog(a.Process.ID, cache.log)
	return nil
}

// foundChildren is the result of a lookup. untilMs is the time of its list, or 0.
type foundChildren struct {
	finished map[string]*jobs.FinishedChild
	untilMs  uint64
}

// fetchChildren returns those of the children that have finished, and others if it has listed them.
// With list, it begins with those that have finished since the last list. It reads at most maxGets
// children singly.
func (a *Attempt) fetchChildren(ctx context.Context, read childRead, list bool, maxGets int) (found foundChildren, err error) {
	if list && read.sinceMs == 0 {
		return a.listChildren(ctx, read.unknown, 0)
	}
	found.finished = make(map[string]*jobs.FinishedChild)
	if list {
		if found, err = a.listChildren(ctx, read.unknown, read.sinceMs); err != nil {
			return found, err
		}
	}
	missing := slices.DeleteFunc(slices.Clone(read.unlisted), func(id string) bool { return found.finished[id] != nil })
	if len(missing) > maxGets {
		return a.listChildren(ctx, read.unknown, 0)
	}
	for _, id := range missing {
		child, err := jobs.ReadChild(ctx, a.Shared.Registry, &a.Process, id)
		if err != nil {
			return found, err
		}
		if child != nil {
			found.finished[id] = child
		}
	}
	return found, nil
}

// listChildren returns the children that have finished since a time. With 0 it reads all children, and
// so also finds out which of ids were deleted or must not be awaited.
func (a *Attempt) listChildren(ctx context.Context, ids []string, sinceMs uint64) (foundChildren, error) {
	found := foundChildren{finished: make(map[string]*jobs.FinishedChild)}
	wanted, deleted := make(map[string]bool, len(ids)), jobs.DeletedChild()
	for _, id := range ids {
		wanted[id] = true
		if sinceMs == 0 {
			found.finished[id] = deleted // unless the list has it
		}
	}
	filter := registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: a.Process.ID, EndedSinceMs: sinceMs}
	pages := func(ctx context.Context, request registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		var info registry.AnswerInfo
		request.Size = registry.MaxPageSize
		page, err := a.Shared.Registry.ListProcesses(registry.WithAnswerInfo(ctx, &info), filter, request)
		if request.Token == "" { // a child of the first page may finish before the next is read
			found.untilMs = info.ClockMs
		}
		return page, err
	}
	for record, err := range registry.Each(ctx, pages) {
		if err != nil {
			return found, err
		}
		// The list also has the jobs that were merely submitted with CausedBy.
		child, err := jobs.CheckChild(ctx, a.Shared.Registry, &a.Process, &record)
		if err != nil && wanted[record.ID] {
			return found, err
		}
		found.finished[record.ID] = child
	}
	maps.DeleteFunc(found.finished, func(_ string, child *jobs.FinishedChild) bool { return child == nil })
	return found, nil
}

// ForgetFailures makes the failed children be read again.
func (c *ChildCache) ForgetFailures() {
	maps.DeleteFunc(c.Finished, func(_ string, child *jobs.FinishedChild) bool { return child.Failed() })
}
