package jobs

import "context"

type noCallsKey struct{}

// WithoutCalls returns the context for a Go worker whose handlers never write to a journal, as that of
// `holdfast worker run`. Such a worker needs no storage format that marks journals.
func WithoutCalls(ctx context.Context) context.Context {
	return context.WithValue(ctx, noCallsKey{}, true)
}

// MakesNoCalls reports whether ctx comes from [WithoutCalls].
func MakesNoCalls(ctx context.Context) bool { return ctx.Value(noCallsKey{}) != nil }
