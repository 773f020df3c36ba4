package workflow_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func rerun(names ...string) registry.Continuation {
	return registry.Continuation{Rerun: &registry.Rerun{Names: names}}
}

// reruns checks that a rerun completes the job, and which steps it runs.
func (x *fixture) reruns(ran string, names ...string) {
	x.Helper()
	x.must(x.continueJob(rerun(names...)))
	x.completesAfterRerun(ran)
}

// rerunsByForce is like reruns, for a rerun that needs an override.
func (x *fixture) rerunsByForce(ran string, names ...string) {
	x.Helper()
	x.must(x.force(rerun(names...)))
	x.completesAfterRerun(ran)
}

// force checks that a repair needs an override, and then repeats it with one.
func (x *fixture) force(how registry.Continuation) error {
	x.Helper()
	err := x.continueJob(how)
	if rejection, ok := errors.AsType[*registry.Error](err); !ok || rejection.Fields.Field != "force" {
		x.Fatalf("the repair does not ask for force: %v", err)
	}
	how.Force = true
	return x.continueJob(how)
}

func (x *fixture) completesAfterRerun(ran string) {
	x.Helper()
	x.equal("the state", x.awaitEnd().State, "completed")
	x.hasRun(ran)
	x.hasNewKeys("")
}

func (x *fixture) forceCancel() {
	x.Helper()
	x.must(errOf(x.r.AppendEvent(x.Context(), x.id, registry.ForcedCancelRequest(x.id, nil), nil)))
	x.fails("cancelled")
}

// errPartial wraps no error of a step, so no verdict has the failures that lead to it.
var errPartial = work.Fail("some_are_down", nil)

// batch runs all programs, and fails at its end if one of them has failed.
func batch(programs ...program) program {
	return func(ctx context.Context, f *flow) (err error) {
		for _, p := range programs {
			if p(ctx, f) != nil {
				err = errPartial
			}
		}
		return err
	}
}

// payroll pays five people, of whom the second and fourth fail, and notes the others.
func payroll(pay func(name string, behave behavior) program) program {
	var payments []program
	for i, behave := range []behavior{works, down, works, down, works} {
		payments = append(payments, sequence(pay(fmt.Sprint("pay-", i), behave), func(_ context.Context, f *flow) error {
			f.note(i)
			return nil
		}))
	}
	return batch(payments...)
}

func stepWith(opts ...work.StepOption) func(string, behavior) program {
	return func(name string, behave behavior) program { return step(name, behave, opts...) }
}

func TestRerun_Loop(t *testing.T) {
	loop := payroll(stepWith())
	inBubble(t, "pattern", func(x *fixture) {
		x.failAndRepair(loop)
		x.contains(x.continueJob(registry.Continuation{}), "--rerun", "pay-1", "pay-3")
		x.rerunsByForce("pay-1 pay-3", "pay-*")
		x.completes("0 1 2 3 4")
	})
	for first, second := range map[string]string{"pay-1": "pay-3", "pay-3": "pay-1"} {
		inBubble(t, "other_failure_stays/"+first, func(x *fixture) {
			x.failAndRepair(loop)
			x.must(x.force(rerun(first)))
			x.fails("some_are_down")
			x.hasRun(first)
			x.rerunsByForce(second, second)
		})
	}
	inBubble(t, "rejected_names", func(x *fixture) {
		x.failAndRepair(loop)
		x.contains(x.continueJob(rerun("pay-1", "pya-3")), "has no failure that matches", "pya-3")
		x.contains(x.continueJob(rerun("pay-4")), "has already acted on the outcome of", "pay-4")
		x.contains(x.continueJob(rerun("pay-*", "pay-0")), "has already acted on the outcome of", "pay-0")
		x.contains(x.continueJob(rerun("*")), "matches every failure")
	})
	inBubble(t, "plain_job", func(x *fixture) {
		x.plain = true
		x.failAndRepair(loop)
		x.rerunsByForce("pay-1 pay-3", "pay-*")
		x.completes("0 1 2 3 4")
	})
	inBubble(t, "at_most_once", func(x *fixture) {
		x.failAndRepair(payroll(stepWith(work.StepOnce())))
		how := rerun("pay-*")
		x.contains(x.force(how), "--include-once")
		how.IncludeOnce = true
		x.must(x.force(how))
		x.completes("0 1 2 3 4")
		x.hasRun("pay-1 pay-3")
	})
	inBubble(t, "signals_stay_with_their_waits", func(x *fixture) {
		x.start(payroll(func(name string, behave behavior) program {
			return func(ctx context.Context, f *flow) error {
				return sequence(receive("go"), step(name, behave))(work.Scope(ctx, name), f)
			}
		}))
		for _, value := range "abcde" {
			x.signal("go", string(value))
		}
		x.fails("some_are_down")
		x.takeRuns()
		x.repaired.Store(true)
		x.rerunsByForce("pay-1 pay-3", "*/pay-*")
		x.completes("a 0 b 1 c 2 d 3 e 4")
	})
	for _, kind := range []string{"child", "plain-child"} {
		inBubble(t, kind, func(x *fixture) {
			x.failAndRepair(batch(spawn(kind, "works-0"), spawn(kind, "down-1"), spawn(kind, "works-2"), spawn(kind, "down-3")))
			x.must(x.force(rerun("down-1")))
			x.fails("some_are_down")
			x.hasRun("down-1")
			x.reruns("down-3", "down-*")
			x.completes("works-0 down-1 works-2 down-3")
		})
	}
}

func TestRerun_LaterStepDependsOnFailure(t *testing.T) {
	loop := payroll(stepWith())
	report := func(ctx context.Context, f *flow) error {
		return f.step(ctx, "the report", works, work.StepInput(f.notes))
	}
	stall := func(x *fixture, later program, advice string) {
		x.Helper()
		x.failAndRepair(batch(loop, later))
		x.must(x.force(rerun("pay-*")))
		x.contains(x.failsAttempt(work.FailureReplayDiverged), advice)
		x.hasRun("pay-1 pay-3")
	}
	inBubble(t, "kept_without_input", func(x *fixture) {
		x.failAndRepair(batch(loop, step("report", works)))
		x.rerunsByForce("pay-1 pay-3", "pay-*")
	})
	inBubble(t, "named", func(x *fixture) {
		x.failAndRepair(batch(loop, report))
		x.rerunsByForce("pay-1 pay-3 the report", "pay-*", "the report")
	})
	inBubble(t, "advised_rerun", func(x *fixture) {
		stall(x, report, "`job cancel --force` and `job continue --rerun 'the report'`")
		x.forceCancel()
		x.reruns("the report", "the report")
	})
	inBubble(t, "from", func(x *fixture) {
		stall(x, report, "another input")
		x.forceCancel()
		x.must(x.continueJob(registry.Continuation{From: "the report"}))
		x.completes("0 1 2 3 4")
		x.hasRun("the report")
		x.hasNewKeys("the report")
	})
	inBubble(t, "advised_from_for_child", func(x *fixture) {
		stall(x, func(ctx context.Context, f *flow) error {
			return errOf(work.Spawn[string](ctx, f.run, "report", "child", fmt.Sprint("works-", len(f.notes))).Await(ctx))
		}, "`job cancel --force` and `job continue --from report`")
		x.forceCancel()
		x.must(x.continueJob(registry.Continuation{From: "report"}))
		x.completes("0 1 2 3 4")
		x.hasRun("works-5")
	})
	inBubble(t, "no_rerun_is_advised_for_failure", func(x *fixture) {
		card := func(ctx context.Context, f *flow) error { return f.step(ctx, "card", down, work.StepInput(f.notes)) }
		stall(x, orElse(card, step("invoice", works)), "job release --lenient")
		x.equal("whether it advises --rerun", strings.Contains(x.status().Runs.LastFailure.Message, "--rerun"), "false")
		x.update(registry.ProcessUpdate{Lenient: true})
		x.completes("0 1 2 3 4")
		x.hasRun("")
	})
	inBubble(t, "lenient_accepts_another_time", func(x *fixture) {
		stall(x, func(ctx context.Context, f *flow) error {
			return f.step(ctx, "stamp", works, work.StepInput(f.run.Now()))
		}, "job release --lenient")
		x.update(registry.ProcessUpdate{Lenient: true})
		x.completes("0 1 2 3 4")
		x.hasRun("")
	})

	mail := func(ctx context.Context, f *flow, names []string) error {
		var people []person
		for _, name := range names {
			people = append(people, person{name})
		}
		return errOf(work.Map(ctx, f.run, "mails", people, 5, func(ctx context.Context, p person) (string, error) {
			return work.Do(ctx, f.run, "mail", func(ctx context.Context) (string, error) {
				f.recordRun("mail-"+p.Name, work.IdempotencyKey(ctx))
				return p.Name, nil
			})
		}))
	}
	inBubble(t, "shifted_map_needs_its_order", func(x *fixture) {
		stop := x.start(batch(loop, func(ctx context.Context, f *flow) error { return mail(ctx, f, f.notes) }))
		x.fails("some_are_down")
		x.takeRuns()
		x.repaired.Store(true)
		x.must(x.force(rerun("pay-*")))
		x.contains(x.failsAttempt(work.FailureReplayDiverged), "another item", "restores the order")
		stop()
		x.serve(batch(loop, func(ctx context.Context, f *flow) error { return mail(ctx, f, []string{"0", "2", "4", "1", "3"}) }))
		x.completes("0 1 2 3 4")
		x.hasRun("mail-1 mail-3 pay-1 pay-3")
	})
}

func TestRerun_HandledFailures(t *testing.T) {
	ship, invoice := step("ship", down), step("invoice", works)
	payment := orElse(step("card", down), invoice)
	inBubble(t, "earlier_fallback", func(x *fixture) {
		x.failAndRepair(batch(payment, ship))
		x.reruns("ship", "ship")
	})
	inBubble(t, "later_fallback", func(x *fixture) {
		x.failAndRepair(batch(ship, payment))
		x.rerunsByForce("ship", "ship")
	})
	inBubble(t, "later_timeout_is_reopened", func(x *fixture) {
		x.failAndRepair(batch(ship, orElse(within("limit", time.Second, step("card", stalls)), invoice)))
		x.contains(x.continueJob(rerun("ship")), `"card"`)
		x.rerunsByForce("card ship", "ship", "card")
	})
	inBubble(t, "late_signal_loses_again", func(x *fixture) {
		x.start(batch(ship, race(receive("paid"), sleep("deadline", time.Minute)), invoice, receive("end")))
		x.awaitStep("invoice")
		x.signal("paid", "late")
		x.signal("end", "")
		x.fails("some_are_down")
		x.takeRuns()
		x.repaired.Store(true)
		x.rerunsByForce("ship", "ship")
		x.completes("1")
	})
	inBubble(t, "overdue_timer_starts_over", func(x *fixture) {
		x.start(sequence(race(batch(ship, invoice), sleep("deadline", time.Minute)), bug(errPartial)))
		x.fails("some_are_down")
		x.repaired.Store(true)
		time.Sleep(time.Hour)
		x.must(x.force(rerun("ship", "dead*")))
		x.completes("0")
	})
	inBubble(t, "overdue_timer_is_kept", func(x *fixture) {
		x.start(sequence(race(batch(ship, receive("paid")), sleep("deadline", time.Minute)), bug(errPartial)))
		x.fails("some_are_down")
		x.repaired.Store(true)
		time.Sleep(time.Hour)
		x.contains(x.continueJob(rerun("ship", "dead*")), "has no failure that matches") // it has fired
		x.contains(x.continueJob(rerun("ship")), "overdue timer", "--rerun deadline")
		x.must(x.force(rerun("ship")))
		x.completes("1")
	})
	inBubble(t, "start_time_stays", func(x *fixture) {
		x.failAndRepair(func(ctx context.Context, f *flow) error {
			dated := step("invoice-"+f.run.Now().Format(time.DateOnly), works)
			return batch(ship, dated)(ctx, f)
		})
		time.Sleep(25 * time.Hour)
		x.rerunsByForce("ship", "ship")
	})
	inBubble(t, "undo_is_named", func(x *fixture) {
		x.failAndRepair(batch(step("charge", works), withUndo(ship, step("refund", works))))
		x.contains(x.continueJob(rerun("ship")), `"refund"`, "job restart")
		x.rerunsByForce("ship", "ship")
	})
}

func TestRerun_OwnErrorIsRetried(t *testing.T) {
	order := sequence(step("charge", works), orElse(step("ship", down), func(context.Context, *flow) error { return io.EOF }))
	inBubble(t, "attempts_are_exhausted", func(x *fixture) {
		x.start(order, work.Attempts(2))
		x.fails("EOF")
		x.repaired.Store(true)
		x.must(x.continueJob(registry.Continuation{}))
		x.fails("EOF")
		x.hasRun("charge ship")
		x.rerunsByForce("ship", "ship")
	})
	inBubble(t, "in_backoff", func(x *fixture) {
		x.start(order, work.Backoff(time.Hour, time.Hour))
		x.failsAttempt(work.FailureHandler)
		x.hasRun("charge ship")
		x.repaired.Store(true)
		if x.continueJob(rerun("ship")) == nil {
			x.Fatal("an unfinished job was continued")
		}
		x.forceCancel()
		x.rerunsByForce("ship", "ship")
	})
}

func TestRepair_BugHasUndoneWork(t *testing.T) {
	inBubble(t, "advised_restart", func(x *fixture) {
		x.start(sequence(step("start", works), finally(sequence(bug(io.EOF), step("train", works)), step("stop", works))))
		x.failsAttempt(work.FailureHandler)
		x.repaired.Store(true)
		job := x.await("a divergence", func(job work.Job) bool { return job.Runs.LastFailure.Code == work.FailureReplayDiverged })
		x.contains(job.Runs.LastFailure.Message, "`job cancel --force` and `job restart`")
		x.hasRun("start stop")
		x.forceCancel()
		x.must(x.continueJob(registry.Continuation{Restart: true}))
		x.completes("")
		x.hasRun("start stop train")
	})
}
