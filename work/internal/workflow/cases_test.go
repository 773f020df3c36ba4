package workflow_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const week = 7 * 24 * time.Hour

// story is a job that is continued until it completes or a continue is rejected. What is down or stalls
// works from its third generation on.
type story struct {
	program program
	// want has the final state of each generation, with the steps that ran in it.
	want string
	// wantPlain replaces want in a plain job, which has no rehearsal, and which a cancellation ends only if it has cost a call.
	wantPlain string
	// readsTime means that the program needs Run.Now, which a plain job lacks.
	readsTime bool
	// from has the starting point of each continue, and is empty for plain ones. It may end in " --force".
	from []string
	// client acts in each generation, which it gets from 1.
	client func(x *fixture, generation int)
}

// checkStories runs each story as a workflow, and as a plain job with a cleanup timeout.
func checkStories(t *testing.T, stories map[string]story) {
	for name, s := range stories {
		s.checkWithFaults(t, name, false)
		if !s.readsTime {
			s.want = cmp.Or(s.wantPlain, s.want)
			s.checkWithFaults(t, name+"_as_plain_job", true)
		}
	}
}

// checkWithFaults runs a story undisturbed, with crashes, and with leases that are lost in each generation.
func (s story) checkWithFaults(t *testing.T, name string, plain bool) {
	check := func(name string, crashAt, lostLeases int64) (points int64) {
		inBubble(t, name, func(x *fixture) {
			x.plain, x.crashes.at = plain, crashAt
			s.check(x, lostLeases)
			points = x.crashes.points.Load()
		})
		return points
	}
	points := check(name, 0, 0)
	for point := int64(1); point <= points; point += crashStride(points) {
		check(fmt.Sprint(name, "_with_crash_", point), point, 0)
	}
	check(name+"_with_lost_leases", 0, 2)
}

func (s story) check(x *fixture, lostLeases int64) {
	var events []string
	generation := 0
	runGeneration := func() {
		generation++
		x.repaired.Store(generation >= 3)
		x.leasesToLose.Store(lostLeases)
		stop := x.serve(s.program)
		defer stop()
		if s.client != nil {
			s.client(x, generation)
		}
		job := x.awaitEnd()
		if job.Runs.LastFailure != nil {
			x.Errorf("an attempt has failed: %+v", job.Runs.LastFailure)
		}
		ran := slices.Compact(x.takeRuns())
		if len(ran) > 6 {
			ran = []string{fmt.Sprint(len(ran), " steps")}
		}
		events = append(events, fmt.Sprintf("%s %v", job.State, ran))
	}
	if x.plain {
		x.submit(cleanupTimeout)
	} else {
		x.submit()
	}
	runGeneration()
	starts := make([]string, strings.Count(s.want, ","))
	copy(starts, s.from)
	for _, from := range starts {
		time.Sleep(week)
		from, force := strings.CutSuffix(from, " --force")
		if err := x.continueJob(registry.Continuation{From: from, Force: force}); err != nil {
			x.Log(err)
			events = append(events, "rejected")
		} else {
			runGeneration()
		}
	}
	x.equal("the story", strings.Join(events, ", "), s.want)
	if s.from == nil {
		x.hasNewKeys("")
	}
}

func repairedAfter(first, second, third string) string {
	return fmt.Sprintf("failed [%s], failed [%s], completed [%s]", first, second, third)
}

func cancelWhenSuspended(x *fixture, generation int) {
	if generation == 1 {
		x.awaitSuspension()
		x.cancel()
	}
}

func TestTrip(t *testing.T) {
	trip := func(flight, release behavior) program {
		booking := sequence(all(step("flight", flight), step("hotel", works)), receive("confirmed"))
		return withUndo(within("booking", time.Minute, booking), step("release", release))
	}
	confirmIn := func(wanted int) func(*fixture, int) {
		return func(x *fixture, generation int) {
			if generation == wanted {
				x.awaitSuspension()
				x.signal("confirmed", "yes")
			}
		}
	}
	const released = "flight hotel release"
	const failed, canceled = "failed [" + released + "], ", "cancelled [" + released + "], "
	checkStories(t, map[string]story{
		"confirmed":                {program: trip(works, works), client: confirmIn(1), want: "completed [flight hotel]"},
		"failed_booking":           {program: trip(down, works), want: failed + "rejected"},
		"timeout":                  {program: trip(works, works), want: failed + "rejected"},
		"canceled_while_suspended": {program: trip(works, works), client: cancelWhenSuspended, want: canceled + "rejected"},
		"canceled_during_booking":  {program: trip(cancels, works), want: canceled + "rejected"},
		"canceled_during_release":  {program: trip(down, cancels), want: canceled + "rejected"},
		"canceled_after_timeout":   {program: trip(works, cancels), want: canceled + "rejected"},
		"failed_release":           {program: trip(down, down), want: failed + "failed [release], failed [release], rejected", wantPlain: failed + "rejected, rejected, rejected"},
		"from_first_booking": {
			program: trip(down, works), from: []string{"hotel", "hotel"}, client: confirmIn(3),
			want: repairedAfter(released, released, "flight hotel"),
		},
		"from_failed_booking": {
			program: trip(down, works), from: []string{"flight --force", "flight --force"}, client: confirmIn(3),
			want: repairedAfter(released, "flight release", "flight"),
		},
		"from_wait": {program: trip(works, works), from: []string{"confirmed --force"}, client: confirmIn(2), want: failed + "completed []"},
	})
}

func TestContinue_Sequential(t *testing.T) {
	a, b, c := step("a", works), step("b", down), step("c", works)
	poll := sequence(numbered(7, func(name string) program { return sleep(name, 4*time.Second) })...)
	besideTimer := func(ctx context.Context, f *flow) error {
		began := f.run.Now()
		err := all(sleep("past both continues", 2*week+time.Minute), step("b", down))(ctx, f)
		if err == nil {
			f.equal("the wait", f.run.Now().Sub(began).Truncate(2*time.Second)-2*week, "1m0s")
		}
		return err
	}
	checkStories(t, map[string]story{
		"failed_step":           {program: sequence(a, b, c), want: repairedAfter("a b", "b", "b c")},
		"inside_timeout":        {program: within("t", time.Minute, sequence(a, b, c)), want: repairedAfter("a b", "b", "b c")},
		"escaped_timeout":       {program: sequence(a, within("t", time.Minute, step("b", stalls))), want: repairedAfter("a b", "b", "b")},
		"timeout_around_poll":   {program: sequence(within("t", 11*time.Second, poll), c), want: repairedAfter("", "", "c")},
		"timer_keeps_deadline":  {program: besideTimer, readsTime: true, want: repairedAfter("b", "b", "b")},
		"handled_failure_stays": {program: sequence(orElse(step("card", down), a), b), want: repairedAfter("a b card", "b", "b")},
		"own_error_with_undo":   {program: withUndo(sequence(a, bug(work.Fail("bug", nil))), c), want: "failed [a c], rejected"},
		"own_error_gives_up_step": {
			program: all(step("b", stalls), sequence(a, bug(work.Fail("bug", nil)), c)),
			want:    repairedAfter("a b", "", "b c"),
		},
		"refund_needs_starting_point": {
			program: sequence(a, withUndo(b, step("refund", works))), from: []string{"", "b --force", "b --force"},
			want: "failed [a b refund], rejected, failed [b refund], completed [b]",
		},
	})
}

func TestContinue_ThreeOfHundred(t *testing.T) {
	slowtest.Mark(t)
	const three = "a3 a41 a77"
	item := func(name string, bad, good behavior) program {
		if slices.Contains(strings.Fields(three), name) {
			return step(name, bad)
		}
		return step(name, good)
	}
	failing := numbered(100, func(name string) program { return item(name, down, works) })
	slow := numbered(100, func(name string) program { return item(name, down, takes(2*time.Second)) })
	flaky := numbered(100, func(name string) program { return item(name, down, failsFirst(name, io.EOF)) })
	timed := numbered(100, func(name string) program { return within(name, 5*time.Second, item(name, stalls, works)) })
	twoSteps := numbered(100, func(name string) program { return sequence(item(name, down, works), step("b"+name[1:], works)) })
	pool := func(ctx context.Context, f *flow) error {
		queue := failing
		drain := func(ctx context.Context, f *flow) (err error) {
			for len(queue) > 0 {
				next := queue[0]
				queue = queue[1:]
				err = errors.Join(err, next(ctx, f))
			}
			return err
		}
		return settle(drain, drain)(ctx, f)
	}
	want := repairedAfter("100 steps", three, three)
	checkStories(t, map[string]story{
		"settle":            {program: settle(failing...), want: want},
		"own_error":         {program: orElse(settle(failing...), bug(work.Fail("some_failed", nil))), want: want, wantPlain: "failed [100 steps], rejected, rejected"},
		"all":               {program: all(failing...), want: want},
		"retries":           {program: settle(flaky...), want: want},
		"timeouts":          {program: settle(timed...), want: want},
		"map":               {program: mapOver(10, failing...), want: want},
		"map_with_timeouts": {program: mapOver(2, timed...), want: want},
		"early_failure":     {program: all(slow...), want: repairedAfter("100 steps", "100 steps", "100 steps")},
		"later_steps":       {program: settle(twoSteps...), want: repairedAfter("197 steps", three, three+" b3 b41 b77")},
		"own_pool": {
			program: pool, from: []string{"", "work.end", "work.end"},
			want: "failed [100 steps], rejected, failed [" + three + "], completed [" + three + "]",
		},
	})
}

func TestContinue_Map(t *testing.T) {
	var running atomic.Int64
	alone := func(ctx context.Context, f *flow) error {
		defer running.Add(-1)
		f.equal("the running steps", running.Add(1), "1")
		return down(ctx, f)
	}
	timedAlone := numbered(10, func(name string) program { return within("t", 5*time.Second, step(name, alone)) })
	nested := func(limit int, bad behavior) program {
		return mapOver(limit,
			mapOver(limit, step("a", bad), step("b", works), step("c", bad)),
			mapOver(limit, step("d", works), step("e", bad)),
			mapOver(limit, step("f", works), step("g", works)))
	}
	counted := func(name string, behave behavior) program {
		return func(ctx context.Context, f *flow) error {
			err := f.step(ctx, name, behave, work.StepInput(len(f.notes)))
			if err == nil {
				f.note(name)
			}
			return err
		}
	}
	outlivesItem := func(ctx context.Context, f *flow) error {
		var late *work.Future[string]
		err := mapOver(1, func(ctx context.Context, f *flow) error {
			late = f.branch(ctx, step("late", down))
			return f.step(ctx, "a", works)
		})(ctx, f)
		return errors.Join(err, f.take(ctx, late))
	}
	// After the continue, the first item has the slot, and awaits a branch of the second.
	sharesFuture := func(ctx context.Context, f *flow) error {
		var login *work.Future[string]
		logIn := func(ctx context.Context, f *flow) error {
			if login == nil {
				login = f.branch(ctx, step("login", down))
			}
			return f.take(ctx, login)
		}
		return mapOver(1, sequence(step("a", down), logIn), logIn)(ctx, f)
	}
	checkStories(t, map[string]story{
		"limit_holds":          {program: mapOver(1, timedAlone...), want: repairedAfter("10 steps", "10 steps", "10 steps")},
		"nested_sequential":    {program: nested(1, alone), want: repairedAfter("7 steps", "a c e", "a c e")},
		"nested_parallel":      {program: nested(2, down), want: repairedAfter("7 steps", "a c e", "a c e")},
		"running_numbers":      {program: mapOver(1, counted("a", down), counted("b", works)), want: repairedAfter("a b", "a", "a")},
		"branch_outlives_item": {program: outlivesItem, want: repairedAfter("a late", "late", "late")},
		"shared_future":        {program: sharesFuture, want: repairedAfter("a login", "a login", "a login")},
		"handled_timeout_stays": {
			program: mapOver(2, step("a", down), orElse(within("t", 5*time.Second, step("card", stalls)), step("wallet", works))),
			want:    repairedAfter("a card wallet", "a", "a"),
		},
	})
}
