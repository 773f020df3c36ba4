package work

import (
	"context"
	"reflect"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

func (r *plainRun) timer(ctx context.Context, name string, start *journal.Entry) future {
	f := new(plainFuture)
	f.check = func(c *call) progress {
		return progressOf(jobs.CheckTimer(f.path, c.replay.Start(f.path).DueMs(), c.run.Journal.NowMs()))
	}
	f.resolve = func(ctx context.Context, c *call) (*journal.Entry, error) {
		p, err := c.awaitReady(ctx, f.check)
		return p.Outcome, err
	}
	f.result = func(_ context.Context, c *call, _ *journal.Entry) (any, error) {
		return c.dueTime(f.path)
	}
	return f.create(ctx, r, name, journal.KindTimer, func(c *call) error {
		start.Path = f.path
		return c.recordStart(ctx, start)
	})
}

func (r *plainRun) onSignal(ctx context.Context, name string, t reflect.Type) future {
	f := new(plainFuture)
	f.check = func(c *call) progress { return progressOf(jobs.CheckSignal(c.replay, f.path, name)) }
	f.resolve = func(ctx context.Context, c *call) (*journal.Entry, error) {
		p, _, err := c.awaitSignal(ctx, t, f.check)
		if err == nil {
			c.replay.Reserve(p.Offer)
		}
		return p.Outcome, err
	}
	f.result = func(_ context.Context, c *call, outcome *journal.Entry) (any, error) {
		c.deliver(f.path)
		return c.takenValue(t, outcome)
	}
	return f.create(ctx, r, name, journal.KindListen, func(c *call) error {
		return c.recordStart(ctx, &journal.Entry{Kind: journal.KindListen, Path: f.path, Signal: name})
	})
}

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
