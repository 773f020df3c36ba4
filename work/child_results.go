package work

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file reads the outputs of spawned children. A result is not copied into the journal, because
// it never changes and the child is deleted only with its parent. A failure is, because the child
// may be continued. Spec 9.9.

// childCache is guarded by the journal's lock.
type childCache struct {
	finished map[string]*jobs.FinishedChild
	// gets counts the children that were read singly, and listed is set once all were read.
	gets   int
	listed bool
}

// maxSingleReads is how many children are read one by one rather than from a list of all.
const maxSingleReads = 8

// errChildContinued means that a child was continued between reading and recording its failure.
var errChildContinued = errors.New("the child was continued")

// readChildren looks up those of the children that are not known to have finished.
func (r *Run) readChildren(ctx context.Context, ids []string) (err error) {
	cache := &r.journal.children
	var unknown []string
	for _, id := range ids {
		if _, known := cache.finished[id]; !known {
			unknown = append(unknown, id)
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	// A replay that passes many single waits lists the children once.
	list := len(unknown) > maxSingleReads || !cache.listed && cache.gets >= maxSingleReads
	var found map[string]*jobs.FinishedChild
	ctx = r.whileLeased(ctx)
	r.journal.unlocked(func() {
		err = retryWhileTrusted(ctx, r.lease, func(ctx context.Context) (err error) {
			found, err = r.fetchChildren(ctx, unknown, list)
			return err
		})
	})
	// The cancel request may not have reached this worker yet. The handler must learn of it first, or
	// it would take the end of its children for their failure, and skip its cleanup.
	stopped := func(child *jobs.FinishedChild) bool { return child.ByParent }
	if err == nil && slices.ContainsFunc(slices.Collect(maps.Values(found)), stopped) && !r.stopRequested() {
		err = r.readJournal(ctx, r.journal.reads+1)
	}
	if err != nil {
		return handlerError(err)
	}
	cache.gets, cache.listed = cache.gets+len(unknown), cache.listed || list
	maps.Copy(cache.finished, found)
	return nil
}

// fetchChildren returns those of the children that have finished. With list, it also returns others.
func (r *Run) fetchChildren(ctx context.Context, ids []string, list bool) (map[string]*jobs.FinishedChild, error) {
	found := make(map[string]*jobs.FinishedChild)
	if list {
		deleted := jobs.DeletedChild()
		for _, id := range ids {
			found[id] = deleted // unless the list has it
		}
		for record, err := range r.causedJobs(ctx) {
			if err != nil {
				return nil, err
			}
			// The list also has the jobs that were merely submitted with CausedBy.
			child, err := jobs.CheckChild(ctx, r.registry, &r.process, &record)
			if err != nil && found[record.ID] != nil {
				return nil, err
			}
			found[record.ID] = child
		}
	} else {
		for _, id := range ids {
			child, err := jobs.ReadChild(ctx, r.registry, &r.process, id)
			if err != nil {
				return nil, err
			}
			found[id] = child
		}
	}
	maps.DeleteFunc(found, func(_ string, child *jobs.FinishedChild) bool { return child == nil })
	return found, nil
}

// causedJobs yields the jobs that this one has spawned, or submitted with [CausedBy].
func (r *Run) causedJobs(ctx context.Context) iter.Seq2[registry.ProcessRecord, error] {
	return registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		page.Size = registry.MaxPageSize
		return r.registry.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: r.process.ID}, page)
	})
}

// forgetFailures makes the failed children be read again.
func (c *childCache) forgetFailures() {
	maps.DeleteFunc(c.finished, func(_ string, child *jobs.FinishedChild) bool { return child.Failed() })
}

func (c *call) childProgress(id string) progress {
	if child, ok := c.run.journal.children.finished[id]; ok {
		return progress{WaitState: jobs.WaitState{ReadyMs: child.EndedAtMs}, done: true, failed: child.Failed()}
	}
	return progressOf(jobs.WaitState{Condition: jobs.ChildCondition(id)})
}

// childResult returns the result of a child that has succeeded.
func (c *call) childResult(ctx context.Context, start, outcome *journal.Entry) (registry.JSON, error) {
	if start.Detached {
		return c.valueOf(outcome)
	}
	if err := c.run.readChildren(ctx, []string{start.Child}); err != nil {
		return nil, c.workerError(err)
	}
	child := c.run.journal.children.finished[start.Child]
	if child == nil || child.Failed() {
		return nil, c.missing(start.Path, "child's result")
	}
	if child.Large != nil {
		return c.download(registry.ValueLocation{ProcessID: start.Child, Entry: registry.EntryResult})
	}
	return child.Output.Value, nil
}
