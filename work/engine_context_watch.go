package work

import (
	"context"
	"sync/atomic"
)

// Listing the goroutines of a handler is slow. But one can only be lost to a canceled context if it looks
// at that context, so this file notes whether the handler's code has done so. Spec 9.14.

// watchedContext is the handler's context.
type watchedContext struct {
	context.Context
	contextChecks *atomic.Int64
}

type watchKey struct{}

// Done is also called to derive a context, which is then canceled when the handler returns.
func (c *watchedContext) Done() <-chan struct{} {
	c.contextChecks.Add(1)
	return c.Context.Done()
}

func (c *watchedContext) Err() error {
	err := c.Context.Err()
	if err != nil && c.contextChecks.Load() == 0 && !inspectStack().handler {
		c.contextChecks.Add(1)
	}
	return err
}

func (c *watchedContext) Value(key any) any {
	if key == (watchKey{}) {
		return c
	}
	return c.Context.Value(key)
}

// unwatched returns an equivalent context at which the worker can look without being counted.
func unwatched(ctx context.Context) context.Context {
	if ctx == nil {
		return nil // the caller reports it
	}
	watched, ok := ctx.Value(watchKey{}).(*watchedContext)
	if !ok {
		return ctx
	}
	if done := ctx.Done(); done == nil || done != watched.Context.Done() {
		return ctx // it does not pass the question on
	}
	watched.contextChecks.Add(-1)
	return &unwatchedContext{watched.Context, ctx}
}

type unwatchedContext struct {
	context.Context
	values context.Context
}

func (c *unwatchedContext) Value(key any) any {
	if key == (watchKey{}) {
		return nil
	}
	return c.values.Value(key)
}
