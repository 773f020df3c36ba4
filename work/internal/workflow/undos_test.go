package workflow_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestUndo_WaitsForFunctionThatWasGivenUp(t *testing.T) {
	const slow, stuck = 20 * time.Second, 100 * time.Second
	undo := step("undo", works)
	child := func(ctx context.Context, f *flow) error {
		work.Spawn[string](ctx, f.run, "undo", "child", "works", work.Compensating())
		return nil
	}
	isUndo := func(event registry.ProcessEvent) bool {
		entry := journal.Parse(&event)
		return entry != nil && entry.Path == "undo"
	}
	for name, test := range map[string]struct {
		cleanup program
		charges time.Duration
		options []work.Option
		want    string
	}{
		"step":                    {undo, slow, nil, "20s"},
		"child":                   {child, slow, nil, "20s"},
		"question":                {ask("undo"), slow, nil, "20s"},
		"after_sleep":             {sequence(sleep("settle", 12*time.Second), undo), slow, nil, "20s"},
		"nothing_to_clean_up":     {sequence(), slow, nil, "10s"},
		"at_most_a_minute":        {undo, stuck, nil, "1m0s"},
		"cleanup_timeout":         {undo, stuck, []work.Option{work.CleanupTimeout(30 * time.Second)}, "15s"},
		"attempt_timeout":         {undo, stuck, []work.Option{work.AttemptTimeout(30 * time.Second)}, "15s"},
		"total_timeout":           {undo, stuck, []work.Option{work.Timeout(30 * time.Second)}, "15s"},
		"timeout_around_undo":     {within("t", 30*time.Second, undo), stuck, nil, "15s"},
		"race_with_timer":         {race(undo, sleep("limit", 30*time.Second)), stuck, nil, "15s"},
		"at_least_the_grace":      {spawn("other", "undo"), stuck, []work.Option{work.CleanupTimeout(14 * time.Second)}, "10s"},
		"child_precedes_deadline": {spawn("other", "undo"), stuck, []work.Option{work.CleanupTimeout(4 * time.Second)}, "2s"},
	} {
		inBubble(t, name, func(x *fixture) {
			began := time.Now()
			charge := step("charge", func(ctx context.Context, f *flow) error {
				defer time.Sleep(test.charges)
				return cancels(ctx, f)
			})
			x.start(withUndo(charge, test.cleanup), test.options...)
			x.await("the undo", func(job work.Job) bool { return job.State.Terminal() || slices.ContainsFunc(x.events(), isUndo) })
			x.equal("the wait", time.Since(began).Truncate(time.Second), test.want)
			time.Sleep(stuck) // no goroutine may outlast the test
			x.fails("cancelled")
		})
	}
}
