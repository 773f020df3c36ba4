package work

import (
	"context"
	"sync/atomic"
)

// Go cannot list the goroutines of a handler. But one can only be lost to a canceled context if it looks
// at that context, so this file notes whether the handler's code has done so. Spec 9.14.

// watchedContext is the handler's context.
type watchedContext struct {
	context.Context
	watched *atomic.Bool
}

// Done is also called to derive a context, which is then canceled when the handler returns.
func (c watchedContext) Done() <-chan struct{} {
	c.watched.Store(true)
	return c.Context.Done()
}

func (c watchedContext) Err() error {
	err := c.Context.Err()
	if err != nil && !c.watched.Load() && !inspectStack().handler {
		c.watched.Store(true)
	}
	return err
}

// unwatched returns the same context for the worker's own use.
func unwatched(ctx context.Context) context.Context {
	if c, ok := ctx.(watchedContext); ok {
		return c.Context
	}
	return ctx
}

// withScope is context.WithValue, but leaves the result open to [unwatched].
func withScope(ctx context.Context, s scope) context.Context {
	if c, ok := ctx.(watchedContext); ok {
		return watchedContext{withScope(c.Context, s), c.watched}
	}
	return context.WithValue(ctx, scopeKey{}, s)
}
