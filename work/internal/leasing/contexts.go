package leasing

import (
	"context"

	"github.com/holdfast-registry/holdfast/registry"
)

// OwnCalls are the options of a worker's calls, which replace those of its handlers.
var OwnCalls = registry.CallOptions{LargeValues: true}

// WhileLeased returns a context that has the values of ctx, but is canceled only with the lease.
func (a *Attempt) WhileLeased(ctx context.Context) context.Context {
	return registry.WithOptions(WithValuesOf(a.Lease.Context(), ctx), OwnCalls)
}

// WithValuesOf costs much less than making values follow the cancellation of ctx with context.AfterFunc.
func WithValuesOf(ctx, values context.Context) context.Context {
	return mergedContext{ctx, context.WithoutCancel(values)}
}

type mergedContext struct {
	context.Context
	values context.Context
}

func (c mergedContext) Value(key any) any {
	if value := c.values.Value(key); value != nil {
		return value
	}
	return c.Context.Value(key)
}
