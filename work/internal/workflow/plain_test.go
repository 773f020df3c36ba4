package workflow_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// These tests pin the rules for a plain handler's own code. Package workflowtest checks them on generated programs.

var cleanupTimeout = work.CleanupTimeout(time.Hour)

func (x *fixture) startPlain(p program, opts ...work.Option) (stop func()) {
	x.submit(opts...)
	return x.servePlain(p)
}

// inAttempt runs a program only in the attempt with that number.
func inAttempt(number uint64, p behavior) program {
	return func(ctx context.Context, f *flow) error {
		if f.run.Attempt() != number {
			return nil
		}
		return p(ctx, f)
	}
}

// losesLease is like a crash of the worker.
func losesLease(ctx context.Context, f *flow) error {
	f.must(f.run.Lease().Release(f.Context()))
	return takes(patience)(ctx, f)
}

func requestsCancellation(_ context.Context, f *flow) error {
	f.cancel()
	return nil
}

// canceledReplay is the start of a handler whose second attempt is canceled, and then takes some time.
func canceledReplay(length time.Duration) program {
	return inAttempt(2, sequence(requestsCancellation, takes(length)))
}

// forEachPace runs a subtest for a fast replay and for slow ones.
func forEachPace(t *testing.T, test func(x *fixture, length time.Duration)) {
	for _, length := range []time.Duration{time.Millisecond, 2 * time.Second, 10 * time.Minute} {
		inBubble(t, fmt.Sprint("replay_takes_", length), func(x *fixture) { test(x, length) })
	}
}

func (x *fixture) endsCanceled(ran string) {
	x.Helper()
	job := x.awaitEnd()
	x.equal("the state", job.State, "cancelled")
	x.equal("the last failure", job.Runs.LastFailure, "<nil>")
	x.hasRun(ran)
}

func TestPlainCleanup_KnowsOfAStepThatHasBegun(t *testing.T) {
	forEachPace(t, func(x *fixture, length time.Duration) {
		x.startPlain(sequence(canceledReplay(length), withUndo(step("book", losesLease), step("release", works))), cleanupTimeout)
		x.endsCanceled("book release")
	})
}

func TestPlainCleanup_KnowsOfAChildThatNoWriteDescribes(t *testing.T) {
	spawnsAndWorks := func(ctx context.Context, f *flow) error {
		child := work.Spawn[string](ctx, f.run, "child", "unserved", "")
		return sequence(takes(time.Second), inAttempt(1, losesLease), func(ctx context.Context, f *flow) error { return f.take(ctx, child) })(ctx, f)
	}
	forEachPace(t, func(x *fixture, length time.Duration) {
		x.startPlain(sequence(canceledReplay(length), withUndo(spawnsAndWorks, step("release", works))), cleanupTimeout)
		x.endsCanceled("release")
	})
}

func TestPlainCleanup_GetsTheResultOfABranch(t *testing.T) {
	inBubble(t, "step_returns_during_own_code", func(x *fixture) {
		x.startPlain(func(ctx context.Context, f *flow) error {
			payment := f.branch(ctx, step("pay", takes(time.Second)))
			err := sequence(step("a", works), takes(time.Minute), requestsCancellation, takes(week))(ctx, f)
			ctx = context.WithoutCancel(ctx)
			return errors.Join(err, f.take(ctx, payment), sequence(sleep("forces a replay", time.Minute), step("refund", works))(ctx, f))
		}, cleanupTimeout)
		x.endsCanceled("a pay refund")
		x.equal("the steps that were given up", len(x.entries(journal.KindInterrupted)), "0")
	})
}

func TestPlainCancellation_InterruptsOwnCodeAndAnOpenStep(t *testing.T) {
	inBubble(t, "step_is_running", func(x *fixture) {
		x.startPlain(func(ctx context.Context, f *flow) error {
			f.branch(ctx, step("pay", takes(week)))
			cleanup := sequence(sleep("forces a replay", time.Minute), step("refund", works))
			return withUndo(sequence(step("a", takes(time.Second)), inAttempt(1, requestsCancellation), takes(week)), cleanup)(ctx, f)
		}, cleanupTimeout)
		x.endsCanceled("a pay refund")
		x.equal("the steps that were given up", len(x.entries(journal.KindInterrupted)), "1")
	})
}

func TestPlain_StoresTheResultOfABranchDuringOwnCode(t *testing.T) {
	payment := step("pay", takes(2*time.Second))
	inBubble(t, "before_a_crash", func(x *fixture) {
		x.startPlain(func(ctx context.Context, f *flow) error {
			paid := f.branch(ctx, payment)
			crash := inAttempt(1, sequence(takes(time.Minute), losesLease))
			return errors.Join(sequence(step("a", takes(time.Second)), crash)(ctx, f), f.take(ctx, paid))
		})
		x.equal("the state", x.awaitEnd().State, "completed")
		x.hasRun("a pay")
	})
	inBubble(t, "before_its_timeout", func(x *fixture) {
		x.startPlain(func(ctx context.Context, f *flow) error {
			limited, cancel := work.WithTimeout(ctx, f.run, "limit", 10*time.Second)
			defer cancel()
			paid := f.branch(limited, payment)
			return errors.Join(sequence(step("a", takes(time.Second)), takes(time.Minute))(ctx, f), f.take(ctx, paid))
		})
		x.equal("the state", x.awaitEnd().State, "completed")
		x.equal("the steps that were given up", len(x.entries(journal.KindInterrupted)), "0")
	})
}

func TestPlainCancellation_EndsAReplayWithoutACleanupTimeout(t *testing.T) {
	inBubble(t, "blocked_replay", func(x *fixture) {
		x.startPlain(sequence(canceledReplay(week), withUndo(sequence(step("book", works), sleep("pause", time.Minute)), step("release", works))))
		x.endsCanceled("book")
	})
}

func TestPlainCancellation_RecursAtItsPosition(t *testing.T) {
	forEachPace(t, func(x *fixture, length time.Duration) {
		interrupted := func(place string) program {
			// The timer makes the job replay.
			return orElse(takes(length), shielded(sequence(step("canceled "+place, works), sleep("pause", time.Minute), step("release", works), bug(context.Canceled))))
		}
		startTimer := func(name string) program {
			return func(ctx context.Context, f *flow) error {
				work.Timer(ctx, f.run, name, time.Hour)
				return nil
			}
		}
		x.startPlain(sequence(
			step("book", works), interrupted("too early"), startTimer("first"),
			inAttempt(1, sequence(requestsCancellation, orElse(takes(week), sequence()))), interrupted("in place"),
			startTimer("second"), interrupted("too late"),
		), cleanupTimeout)
		x.endsCanceled("book canceled in place release")
	})
}

func TestPlainCancellation_IsWithdrawnByAContinue(t *testing.T) {
	inBubble(t, "turn_gets_further_calls", func(x *fixture) {
		x.startPlain(func(ctx context.Context, f *flow) error {
			if err := f.step(ctx, "book", works); err != nil {
				return err
			}
			pause := work.Timer(ctx, f.run, "pause", time.Hour)
			if err := sequence(cancels, step("confirm", works))(ctx, f); err != nil {
				return err
			}
			return errOf(pause.Await(ctx))
		})
		x.endsCanceled("book")
		x.must(x.continueJob(registry.Continuation{}))
		x.awaitSuspension()
		time.Sleep(time.Hour)
		x.completes("")
		x.hasRun("confirm")
	})
}

func TestPlainReplay_MustReachAChildThatNoWriteDescribes(t *testing.T) {
	inBubble(t, "renamed_child", func(x *fixture) {
		x.startPlain(sequence(step("a", works), func(ctx context.Context, f *flow) error {
			child := work.Spawn[string](ctx, f.run, fmt.Sprint("child ", f.run.Attempt()), "child", "works")
			if err := sequence(takes(time.Second), inAttempt(1, losesLease))(ctx, f); err != nil {
				return err
			}
			return f.take(ctx, child)
		}))
		x.contains(x.failsAttempt(work.FailureReplayDiverged), `"child 1"`)
		x.equal("the children", len(x.entries(journal.KindSpawn)), "1")
	})
}

func TestPlainCall_AwaitsTheFunctionsThatWereStopped(t *testing.T) {
	for name, end := range map[string]func(slow program) program{
		"timeout":      func(slow program) program { return within("t", time.Second, slow) },
		"cancellation": func(slow program) program { return all(slow, step("b", cancels)) },
		"lost_lease":   func(slow program) program { return all(slow, step("b", inAttempt(1, losesLease))) },
	} {
		inBubble(t, name, func(x *fixture) {
			var returned atomic.Bool
			resists := inAttempt(1, func(ctx context.Context, _ *flow) error {
				defer returned.Store(true)
				<-ctx.Done()
				time.Sleep(3 * time.Second)
				return ctx.Err()
			})
			x.startPlain(func(ctx context.Context, f *flow) error {
				err := end(step("a", resists))(ctx, f)
				if f.run.Attempt() == 1 && !returned.Load() {
					f.Error("the call has returned before the function of its step")
				}
				return err
			})
			x.awaitEnd()
			x.await("the function's end", func(work.Job) bool { return returned.Load() })
		})
	}
}
