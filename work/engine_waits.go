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
