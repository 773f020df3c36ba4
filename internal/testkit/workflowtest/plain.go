package workflowtest

import "context"

// PlainWorld is the world of a program that runs as the handler of a plain job.
type PlainWorld interface {
	World
	// OwnCode stands for the handler's I/O between two calls. Its error ends the handler.
	OwnCode(ctx context.Context) error
	// CallFailed gets the error of a call before the event does. inHandler is false in a branch.
	CallFailed(call Call, err error, inHandler bool)
}

// branchKey marks the context of a branch, which is workflow code even in a plain job.
type branchKey struct{}

func asBranch(ctx context.Context) context.Context { return context.WithValue(ctx, branchKey{}, true) }

func isBranch(ctx context.Context) bool { return ctx.Value(branchKey{}) != nil }

func (v *variables) ownCode(ctx context.Context) error {
	if world, isPlain := v.world.(PlainWorld); isPlain && !isBranch(ctx) {
		return world.OwnCode(ctx)
	}
	return nil
}

// nowMs returns 0 in a plain job, which has no time that a replay repeats.
func (v *variables) nowMs() int64 {
	if _, isPlain := v.world.(PlainWorld); isPlain {
		return 0
	}
	return v.run.Now().UnixMilli()
}
