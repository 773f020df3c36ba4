package work

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
)

func childIDs(c jobs.Condition) (ids []string) {
	for _, wait := range c.Children {
		ids = append(ids, wait.ProcessIDs...)
	}
	return ids
}

// progress is the state of a future, as far as the attempt knows. ReadyMs is 0 once it has been awaited.
// Only a timer, signal wait or question that is ready has an Outcome here.
type progress struct {
	jobs.WaitState
	done, failed bool
	// actionable means that a member of a group is ready, and its outcome is not recorded.
	actionable bool
}

func progressOf(state jobs.WaitState) progress {
	return progress{WaitState: state, done: state.Outcome != nil, failed: state.Outcome != nil && state.Outcome.Failure()}
}

// awaitReady blocks until a timer, signal wait or question is ready.
func (c *call) awaitReady(ctx context.Context, check func(*call) progress) (p progress, err error) {
	p = check(c)
	if p.Listens() && p.Offer == nil {
		err = c.read(ctx, c.fresh)
		p = check(c)
	}
	if err == nil && !p.done {
		err = c.awaitEvent(ctx, c.waitFor(ctx, check))
		p = check(c)
	}
	return p, err
}

// refresh reads what may have met a condition since the attempt last looked. Its errors are those of
// prepare, because what it reads may be that the job is canceled.
func (c *call) refresh(ctx context.Context, on jobs.Condition) error {
	if on.Listens() {
		if err := c.read(ctx, c.run.Journal.Reads+1); err != nil {
			return err
		}
	}
	if err := c.run.readChildren(ctx, childIDs(on)); err != nil {
		return c.workerError(err)
	}
	return c.prepare(ctx, "")
}

// waitFor returns the wait that ends when a future can make progress.
func (c *call) waitFor(ctx context.Context, check func(*call) progress) *wait {
	w := &wait{Condition: check(c).Condition, ready: func() bool { p := check(c); return p.done || p.actionable }}
	if ids := childIDs(w.Condition); len(ids) > 0 {
		w.poll = func() {
			if c.run.readChildren(ctx, ids) == nil && w.Listens() {
				_ = c.run.ReadJournal(ctx, c.run.Journal.Reads+1) // the next poll sees what it has missed
			}
		}
	}
	return w
}
