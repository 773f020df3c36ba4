package leasing

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file keeps a suspended workflow beside its cached journal. Spec 17.12.

const (
	maxIdleTime = time.Minute
	// maxReplayedCalls is how many calls of a job a worker replays without a warning.
	maxReplayedCalls = 10_000
)

// Workflow is suspended, and has goroutines until it is closed.
type Workflow interface{ Close() }

// Kept is a workflow between two attempts, with the journal that it refers to.
type Kept struct {
	Workflow Workflow
	// Recent has the entries since its last attempt began. It is set for the attempt that resumes it.
	Recent []*journal.Entry

	job     *registry.ProcessRecord
	journal contents
	// handover gives the workflow to one receiver. It is closed once the workflow has been taken or closed.
	handover chan bool
	evict    context.CancelFunc
}

// Keep moves a workflow and the attempt's journal into the cache, or returns false. It expects the
// journal's lock and an Origin.
func (a *Attempt) Keep(w Workflow, bytes int) bool {
	j, cache, key := &a.Journal, a.Shared.Journals, cacheKey{journalOf: a.ID()}
	prefix := j.cached
	bytes += prefix.size() + int(j.Read-j.Inherited)*entryBytes
	if bytes > cache.maxBytes {
		a.WarnOnce("the workflow is too large to keep in memory, so each attempt replays it: " +
			"raise work.WithJournalCache, split it into children, or continue as new")
		return false
	}
	ctx, evict := context.WithTimeout(a.Slots.Ctx, maxIdleTime)
	kept := &Kept{Workflow: w, job: &a.Process, journal: j.contents, handover: make(chan bool), evict: evict}
	both := new(*prefix)
	both.kept = kept
	if ctx.Err() != nil || a.Lease.Err() != nil || !cache.items.Replace(key, prefix, both, bytes) {
		evict()
		return false
	}
	// A goroutine that outlives this attempt must not reach a journal that another lock guards.
	j.contents, j.cached = newContents(), nil
	a.Slots.Go(func() {
		defer evict()
		defer close(kept.handover)
		select {
		case kept.handover <- true:
		case <-ctx.Done():
			w.Close()
			cache.items.Replace(key, both, prefix, prefix.size())
		}
	})
	return true
}

// CloseWorkflow begins to close the workflow of a job, if it is kept.
func (c JournalCache) CloseWorkflow(id string) {
	item, _ := c.items.Get(cacheKey{journalOf: id})
	evictWorkflow(item)
}

func evictWorkflow(item any) {
	if prefix, ok := item.(*journalPrefix); ok && prefix.kept != nil {
		prefix.kept.evict()
	}
}

// take reports whether a job can resume the workflow. If not, the workflow is closed by then.
func (k *Kept) take(job *registry.ProcessRecord, wanted bool) bool {
	if k == nil || !<-k.handover {
		return false
	}
	sameRules := rules.Strict(job) == rules.Strict(k.job) && job.Runs.HandlerVersion == k.job.Runs.HandlerVersion
	if wanted && sameRules && jobs.RetryPolicyOf(job) == jobs.RetryPolicyOf(k.job) { // open steps have copied the policy
		return true
	}
	k.Workflow.Close()
	return false
}

// share sets Recent, and nearly halves the memory of a long workflow: the cache adopts the entries that
// the last attempt has written, but with the contents that the cluster has returned.
func (k *Kept) share(recent []*journal.Entry) {
	bySequence := func(a, b *journal.Entry) int { return cmp.Compare(a.Sequence, b.Sequence) }
	for _, own := range k.journal.written {
		if i, found := slices.BinarySearchFunc(recent, own, bySequence); found {
			*own = *recent[i]
			recent[i] = own
		}
	}
	k.Recent, k.journal.written = recent, nil
}

// CountReplayed adds to the calls of the job that this worker has replayed, and reports whether they
// have just become too many.
func (j *Journal) CountReplayed(calls int) bool {
	if j.cached == nil {
		return false
	}
	total := int(j.cached.replayed.Add(int64(calls)))
	return total > maxReplayedCalls && total-calls <= maxReplayedCalls
}
