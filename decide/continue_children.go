package decide

import (
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// submittedChildren implements [journal.Children] for one parent.
type submittedChildren struct {
	plan     *plan
	parentID string
	// newest is the child that was registered last. It is looked up at most once.
	newest *fsm.Life
	looked bool
}

func (c *submittedChildren) Exists(id string) bool { return c.plan.look(id) != nil }

// SubmittedAfter compares revisions, because many writes share a timestamp. From format 3, recording
// a failure gives the child a new revision. Before that, its revision is that of its end, and only
// the time tells that the parent had read it.
func (c *submittedChildren) SubmittedAfter(failure journal.AwaitedFailure) bool {
	if !c.looked {
		c.looked = true
		for after, more := "", true; more; {
			c.plan.read(func(v fsm.View) { c.newest, after, more = v.NewestChild(c.parentID, c.newest, after) })
		}
	}
	if c.newest == nil || c.newest.ID == failure.ChildID || c.newest.CreatedAtMs < failure.AtMs {
		return false
	}
	failed := c.plan.look(failure.ChildID)
	if failed == nil {
		return true
	}
	continued := 0
	for _, past := range failed.PastLives {
		if past.ContinuedAtMs >= failure.AtMs && !failed.Runs.FailureRead {
			continued++
		}
	}
	switch continued {
	case 0:
		return c.newest.First > failed.Revision
	case 1:
		return c.newest.First > failed.EarlierRevision
	}
	return true // the generation that failed is gone, so only the time is known
}

// stoppedWithParent reports whether a child whose outcome its parent has not read is continued with
// it: it was canceled for the parent, or would have been had it not failed first. failedSinceMs is
// when the first child failed that caused the parent's end, or 0.
func stoppedWithParent(child *fsm.Life, failedSinceMs uint64) bool {
	if child == nil {
		return false
	}
	if request := child.Runs.Cancellation; request != nil {
		return request.ByParent
	}
	return failedSinceMs > 0 && child.Status.State != registry.StateCancelled && child.EndedAtMs >= failedSinceMs
}

// stoppedParent returns the parent of an attached child if it has finished or was deleted, so that
// no handler would read the child's result.
func (p *plan) stoppedParent(child *fsm.Life) (id string, deleted bool) {
	if child.Parent == nil || child.Parent.Detached {
		return "", false
	}
	id = child.Provenance.CausedBy.ProcessID
	switch parent := p.look(id); {
	case parent == nil || parent.First != child.Parent.Life:
		return id, true
	case parent.Status.State.Terminal():
		return id, false
	}
	return "", false
}
