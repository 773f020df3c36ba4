package work

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// condition is what a pending wait needs to make progress. Any one of its parts may be enough.
type condition struct {
	untilMs  uint64
	signals  bool
	names    jobs.WaitNames
	children []registry.ChildWait
}

func (c *condition) add(other condition) {
	if other.untilMs > 0 && (c.untilMs == 0 || other.untilMs < c.untilMs) {
		c.untilMs = other.untilMs
	}
	c.signals, c.children = c.signals || other.signals, append(c.children, other.children...)
	c.names.Add(other.names)
}

func signalCondition(name string) condition {
	return condition{signals: true, names: jobs.WaitNames{Signals: []string{name}}}
}

func (c *condition) childIDs() (ids []string) {
	for _, wait := range c.children {
		ids = append(ids, wait.ProcessIDs...)
	}
	return ids
}

// progress is the state of a future, as far as the attempt knows.
type progress struct {
	// done means that it has been ready since atMs, which is 0 once it has been awaited.
	done, failed bool
	atMs         uint64
	// actionable means that a member of a group is ready, and its outcome is not recorded.
	actionable bool
	condition
}

// refresh reads what may have met a condition since the attempt last looked. Its errors are those of
// prepare, because what it reads may be that the job is canceled.
func (c *call) refresh(ctx context.Context, on condition) error {
	if on.signals {
		if err := c.read(ctx, c.run.journal.reads+1); err != nil {
			return err
		}
	}
	if err := c.run.readChildren(ctx, on.childIDs()); err != nil {
		return c.workerError(err)
	}
	return c.prepare(ctx, "")
}

// waitFor returns the wait that ends when a future can make progress.
func (c *call) waitFor(ctx context.Context, check func(*call) progress) *wait {
	w := &wait{condition: check(c).condition, ready: func() bool { p := check(c); return p.done || p.actionable }}
	if ids := w.childIDs(); len(ids) > 0 {
		w.poll = func() {
			if c.run.readChildren(ctx, ids) == nil && w.signals {
				_ = c.run.readJournal(ctx, c.run.journal.reads+1) // the next poll sees what it has missed
			}
		}
	}
	return w
}

// parking returns the request that suspends a job until the condition is met. read is the last event
// that the attempt has seen.
func (c *condition) parking(read uint64) registry.Parking {
	return journal.Parking(read, c.untilMs, c.signals, c.children)
}
