package leasing

import "context"

type approversKey struct{}

// WithApprovers returns the context for a test's worker, whose registry enforces the approvers of
// questions while enforced returns true. Otherwise only a cluster enforces them.
func WithApprovers(ctx context.Context, enforced func() bool) context.Context {
	return context.WithValue(ctx, approversKey{}, enforced)
}

// EnforcesApprovers reports what [WithApprovers] says of the worker's registry.
func EnforcesApprovers(ctx context.Context) bool {
	enforced, ok := ctx.Value(approversKey{}).(func() bool)
	return ok && enforced()
}
