package workflow_test

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/work"
)

func TestRetry_InJobWithLimitKeys(t *testing.T) {
	flaky := step("a", failsFirst("a", work.Retry(time.Second, io.EOF)))
	inBubble(t, "alone_it_needs_a_claim", func(x *fixture) {
		x.start(flaky, work.LimitKeys("tenant"))
		x.completes("")
		x.equal("the attempts", x.status().Runs.Attempts, "2")
	})
	for name, other := range map[string]func(name string) program{
		"long_step":    func(name string) program { return step(name, stalls) },
		"short_steps":  func(name string) program { return step(name, takes(100*time.Millisecond)) },
		"short_timers": func(name string) program { return sleep(name, 100*time.Millisecond) },
	} {
		inBubble(t, "it_does_not_wait_for_"+name, func(x *fixture) {
			busy := sequence(numbered(100, other)...)
			x.start(beside(busy, within("t", 2*time.Second, flaky)), work.LimitKeys("tenant"))
			x.completes("")
			x.equal("the attempts", x.status().Runs.Attempts, "1")
		})
	}
	inBubble(t, "it_does_not_wait_for_ready_timers", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			retried := f.branch(ctx, flaky)
			_ = sleep("until the step has failed", 100*time.Millisecond)(ctx, f)
			for n := 0; f.runsOf("a") < 2 && n < 100; n++ {
				time.Sleep(100 * time.Millisecond) // otherwise the fake clock would stand still
				_ = sleep(fmt.Sprint(n), 0)(ctx, f)
			}
			f.equal("the runs before the workflow waits", f.runsOf("a"), "2")
			_, err := retried.Await(ctx)
			return err
		}, work.LimitKeys("tenant"))
		x.completes("")
		x.hasRun("a a")
	})
}

func TestRetry_HasJitter(t *testing.T) {
	inBubble(t, "by_default", func(x *fixture) {
		flaky := func(name string) program { return step(name, failsFirst(name, io.EOF)) }
		x.start(all(numbered(10, flaky)...), work.Backoff(time.Hour, time.Hour))
		x.awaitSuspension()
		delays := make(map[uint64]bool)
		for _, retry := range x.entries(journal.KindRetry) {
			delays[retry.DelayMs] = true
		}
		if len(delays) < 2 {
			x.Errorf("the delays are %v ms", delays)
		}
	})
}
