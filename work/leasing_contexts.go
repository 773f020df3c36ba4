package work

import (
	"context"

	"github.com/holdfast-registry/holdfast/registry"
)

// ownCalls are the options of a worker's calls, which replace those of its handlers.
var ownCalls = registry.CallOptions{LargeValues: true}

// whileLeased returns a context that has the values of ctx, but is canceled only with the lease.
func (r *leased) whileLeased(ctx context.Context) context.Context {
	return registry.WithOptions(withValuesOf(r.lease.Context(), ctx), ownCalls)
}

// withValuesOf costs much less than making values follow the cancellation of ctx with context.AfterFunc.
func withValuesOf(ctx, values context.Context) context.Context {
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
