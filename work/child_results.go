package work

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file reads the outputs of spawned children. A result is not copied into the journal, because
// it never changes and the child is deleted only with its parent. A failure is, because the child
// may be continued. Spec 9.9.

// finishedChild is what an attempt has learned about a child that has finished.
type finishedChild struct {
	output    registry.ProcessAwaitOutput
	large     *registry.LargeValue
	endedAtMs uint64
	// byParent means that it was canceled because its parent was.
	byParent bool
}

// childCache is guarded by the journal's lock.
type childCache struct {
	finished map[string]finishedChild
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
	var found map[string]*finishedChild
	ctx = r.whileLeased(ctx)
	r.journal.unlocked(func() {
		err = retryWhileTrusted(ctx, r.lease, func(ctx context.Context) (err error) {
			found, err = r.fetchChildren(ctx, unknown, list)
			return err
		})
	})
	// The cancel request may not have reached this worker yet. The handler must learn of it first, or
	// it would take the end of its children for their failure, and skip its cleanup.
	stopped := func(child *finishedChild) bool { return child != nil && child.byParent }
	if err == nil && slices.ContainsFunc(slices.Collect(maps.Values(found)), stopped) && !r.stopRequested() {
		err = r.readJournal(ctx, r.journal.reads+1)
	}
	if err != nil {
		return err
	}
	cache.gets, cache.listed = cache.gets+len(unknown), cache.listed || list
	if cache.finished == nil {
		cache.finished = make(map[string]finishedChild)
	}
	for id, child := range found {
		if child != nil {
			cache.finished[id] = *child
		}
	}
	for _, id := range unknown {
		if _, exists := found[id]; !exists {
			cache.finished[id] = finishedChild{output: journal.DeletedChild()}
		}
	}
	return nil
}

// fetchChildren returns nil for a child that is unfinished, and nothing for one that is deleted.
func (r *Run) fetchChildren(ctx context.Context, ids []string, list bool) (map[string]*finishedChild, error) {
	found := make(map[string]*finishedChild)
	var stuck error
	add := func(record *registry.ProcessRecord) {
		// A list also has the jobs that were merely submitted with CausedBy.
		if foreign := journal.CheckChild(r.process.ID, record); foreign != nil {
			if slices.Contains(ids, record.ID) {
				stuck = Fail(FailureInvalidStep, foreign)
			}
			return
		}
		// The registry has checked the attached children.
		if stuck == nil && record.SerialWait != nil && record.Parent.Detached && slices.Contains(ids, record.ID) {
			stuck = r.checkNotBehind(ctx, record)
		}
		found[record.ID] = nil
		if record.Status.AwaitOutput != nil {
			request := record.Runs.Cancellation
			found[record.ID] = &finishedChild{*record.Status.AwaitOutput, record.LargeResult, record.EndedAtMs, request != nil && request.ByParent}
		}
	}
	if list {
		filter := registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: r.process.ID}
		for record, err := range registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
			page.Size = registry.MaxPageSize
			return r.registry.ListProcesses(ctx, filter, page)
		}) {
			if err != nil {
				return nil, err
			}
			add(&record)
		}
		return found, stuck
	}
	for _, id := range ids {
		if record, err := r.registry.GetProcess(ctx, id); err == nil {
			add(&record)
		} else if !errors.Is(err, registry.ErrNotFound) {
			return nil, err
		}
	}
	return found, stuck
}

// forgetFailures makes the failed children be read again.
func (c *childCache) forgetFailures() {
	maps.DeleteFunc(c.finished, func(_ string, child finishedChild) bool { return child.output.Kind != registry.OutputSuccess })
}

func (c *call) childProgress(id string) progress {
	if child, ok := c.run.journal.children.finished[id]; ok {
		return progress{done: true, failed: child.output.Kind != registry.OutputSuccess, atMs: child.endedAtMs}
	}
	return progress{condition: condition{children: []registry.ChildWait{{ProcessIDs: []string{id}}}}}
}

// childOutcome returns the entry for a child that is known to have finished, or else nil.
func (c *call) childOutcome(f *future) *journal.Entry {
	child, ok := c.run.journal.children.finished[f.child.Child]
	if !ok {
		return nil
	}
	return journal.ChildOutcome(f.path, f.child, &child.output, child.large, child.endedAtMs)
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
	if child.output.Kind != registry.OutputSuccess {
		return nil, c.missing(start.Path, "child's result")
	}
	if child.large != nil {
		return c.download(registry.ValueLocation{ProcessID: start.Child, Entry: registry.EntryResult})
	}
	return child.output.Value, nil
}
