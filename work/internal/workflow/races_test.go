package workflow_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// Only the stored order of their inputs can decide these programs.
// Covers G14.
func TestReplay_SeesWhatTheFirstRunSaw(t *testing.T) {
	const tick = 4 * time.Millisecond
	var runs atomic.Int64
	varies := func(ctx context.Context, f *flow) error { return takes(time.Duration(runs.Add(7)%5)*tick/2)(ctx, f) }
	noted := func(name string) program {
		return func(ctx context.Context, f *flow) error {
			err := f.step(ctx, name, varies)
			f.note(name, err, f.run.Now().UnixMilli())
			return err
		}
	}
	fromSharedState := func(ctx context.Context, f *flow) error {
		return f.step(ctx, fmt.Sprint("save", len(f.notes)), varies, work.StepInput(f.notes))
	}
	slowCode := func(_ context.Context, f *flow) error {
		time.Sleep(time.Duration(f.run.Attempt()) * tick)
		return nil
	}
	a, b := noted("a"), noted("b")
	timed := orElse(within("t", tick, a), fromSharedState)
	for name, p := range map[string]program{
		"close_race":                 race(a, b),
		"race_against_timer":         race(a, sleep("timer", tick)),
		"race_against_retry":         race(a, step("flaky", failsFirst("flaky", io.EOF), work.StepBackoff(tick, tick))),
		"step_finishes_with_timeout": timed,
		"names_from_shared_state":    all(numbered(4, func(name string) program { return sequence(noted(name), fromSharedState) })...),
		"deadline_between_steps":     orElse(within("t", 3*tick, sequence(a, sleep("gap", tick), b)), fromSharedState),
		"limiter":                    mapOver(3, numbered(24, noted)...),
		"delay_beside_timeout":       all(sequence(slowCode, step("c", varies)), timed),
		"timeout_that_cancels_nothing": func(ctx context.Context, f *flow) error {
			slow := f.branch(ctx, a)
			limited, cancel := work.WithTimeout(ctx, f.run, "t", tick)
			defer cancel()
			f.note(f.take(limited, slow))
			return f.take(ctx, slow)
		},
		"children_in_order_of_completion": all(spawn("child", "works-1"), spawn("child", "works-2"), spawn("plain-child", "works-3")),
	} {
		inBubble(t, name, func(x *fixture) {
			var first atomic.Pointer[string]
			remember := func(_ context.Context, f *flow) error {
				first.CompareAndSwap(nil, new(strings.Join(f.notes, " ")))
				return nil
			}
			x.start(sequence(mapOver(1, p, p, p, p, p), step("last", works), remember, sleep("1", time.Second), sleep("2", time.Second)))
			job := x.awaitEnd()
			x.completes(*first.Load())
			if job.Runs.Attempts < 3 || job.Runs.Failures > 0 {
				x.Errorf("%d attempts with %d failures, want two replays and no failure", job.Runs.Attempts, job.Runs.Failures)
			}
		})
	}
}

func TestGivingUp(t *testing.T) {
	inBubble(t, "error_matches_deadline_in_replay", func(x *fixture) {
		x.start(sequence(func(ctx context.Context, f *flow) error {
			err := within("quote", time.Second, step("live", stalls))(ctx, f)
			if errors.Is(err, context.DeadlineExceeded) {
				return f.step(ctx, "cached", works)
			}
			return err
		}, sleep("think", 2*time.Second)))
		x.completes("")
		x.hasRun("cached live")
	})
	for name, p := range map[string]program{"step": step("a", stalls), "derived_context": all(receive("never")), "map": mapOver(1, ask("ok"), ask("ok"))} {
		inBubble(t, "escaped_timeout_of_"+name, func(x *fixture) {
			x.start(within("limit", time.Second, p))
			x.fails(work.FailureWorkflowTimeout, `"limit"`)
			x.equal("the retries", x.status().Runs.Failures, "0")
		})
	}
	inBubble(t, "loser_does_not_keep_job_running", func(x *fixture) {
		x.start(sequence(race(step("slow", stalls), receive("stop")), receive("end")))
		x.awaitStep("slow")
		x.signal("stop", "stopped")
		x.awaitSuspension()
		x.signal("end", "ended")
		x.completes("stopped 1 ended")
		x.hasRun("slow")
	})
	for name, test := range map[string]struct {
		unwinds        time.Duration
		next, warnings string
	}{
		"next_step_waits_for_function": {3 * time.Second, "4s", "[]"},
		"hung_function":                {20 * time.Second, "11s", "step_hung"},
	} {
		inBubble(t, name, func(x *fixture) {
			began := time.Now()
			slow := step("slow", func(ctx context.Context, _ *flow) error {
				<-ctx.Done()
				time.Sleep(test.unwinds)
				return io.EOF
			})
			next := step("next", func(context.Context, *flow) error {
				x.equal("the start of the next step", time.Since(began).Round(time.Second), test.next)
				return nil
			})
			x.start(sequence(orElse(within("t", time.Second, slow), next), sleep("rest", test.unwinds)))
			x.completes("")
			x.hasRun("next slow")
			x.contains(x.warnings(), test.warnings)
		})
	}
	inBubble(t, "future_can_be_awaited_again", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			limited, cancel := work.WithTimeout(ctx, f.run, "t", time.Second)
			defer cancel()
			reply := work.OnSignal[string](limited, f.run, "reply")
			_ = f.take(limited, reply)
			f.note(limited.Err())
			return errors.Join(f.step(ctx, "remind", works), f.take(ctx, reply))
		})
		x.awaitStep("remind")
		x.signal("reply", "late")
		x.completes("context deadline exceeded late")
	})
}

func TestRace_WhileNoWorkerRuns(t *testing.T) {
	page := race(sleep("gap", 10*time.Second), receive("pause"))
	timed := orElse(within("t", 10*time.Second, receive("pause")), sequence())
	for name, test := range map[string]struct {
		program     program
		signalAfter time.Duration
		want        string
	}{
		"signal_before_timer":               {mapOver(1, page, page), 9 * time.Second, "paused 1 0"},
		"late_signal_is_left_for_next_wait": {mapOver(1, page, page), 11 * time.Second, "0 paused 1"},
		"signal_before_timeout":             {timed, 9 * time.Second, "paused"},
		"signal_after_timeout":              {timed, 11 * time.Second, ""},
	} {
		inBubble(t, name, func(x *fixture) {
			stop := x.start(test.program)
			x.awaitSuspension()
			stop()
			time.Sleep(test.signalAfter)
			x.signal("pause", "paused")
			time.Sleep(time.Minute)
			x.serve(test.program)
			x.completes(test.want)
		})
	}
}
