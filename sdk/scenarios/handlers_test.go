//go:build unix && slow

package scenarios

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// submitter submits a job for the worker under test.
type submitter func(p program, s scripts, options ...work.Option) *job

const day = 24 * 60 * 60 * 1000

func TestHandlers(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for _, language := range languageNames() {
		t.Run(language, func(t *testing.T) {
			w.start(t, language, language)
			tests := make(map[string]func(*testing.T))
			for name, scenario := range handlerScenarios(language) {
				tests[name] = func(t *testing.T) { scenario(t, w.submitter(t, language)) }
			}
			concurrently(t, 8, tests)
		})
	}
}

func (w *world) submitter(t *testing.T, kind string) submitter {
	return func(p program, s scripts, options ...work.Option) *job { return w.submit(t, kind, p, s, options...) }
}

// outerRuns counts the effects of a step with calls, whose function a trace enters again after each of its waits.
func outerRuns(language string, waits int) int {
	if recordsTurns(language) {
		return 1
	}
	return 1 + waits
}

// handlerScenarios takes a kind that is named after its language.
func handlerScenarios(kind string) map[string]func(*testing.T, submitter) {
	children := func(inputs ...program) op { return op{Op: "children", Name: "part", Kind: kind, Inputs: inputs} }
	return map[string]func(*testing.T, submitter){
		"steps run once, with the keys of their paths": func(t *testing.T, submit submitter) {
			j := submit(ops(step("a/b%"), scope("é😀", step("outer", step("inner"))), signalWait("go"), step("last")), nil)
			life := j.awaitSuspension().Life
			j.signal("go", true)
			j.completes(`["a/b%", [["inner"]], true, "last"]`)
			j.had(map[string]int{"a/b%": 1, "outer": 1, "inner": 1, "last": 1})
			for name, path := range map[string]journal.Path{"a/b%": "a%2Fb%25", "inner": "é😀/outer/inner"} {
				if got, want := j.made(name)[0].Key, journal.IdempotencyKey(j.id, life, path); got != want {
					t.Errorf("the key of %s is %s, want %s", name, got, want)
				}
			}
		},
		"large integers stay exact": func(t *testing.T, submit submitter) {
			const numbers = `{"id":9007199254740993,"low":[-9223372036854775808],"text":"9007199254740993"}`
			j := submit(ops(echo(numbers), step("read"), signalWait("go")), scripts{"read": returns(numbers)})
			j.awaitSuspension()
			j.signal("go", true)
			if result := j.completes("[" + numbers + "," + numbers + ",true]").Status.AwaitOutput.Value; strings.Count(string(result), "9007199254740993") != 4 {
				t.Errorf("the result is %s", result)
			}
		},
		"a step is retried without failing the attempt": func(t *testing.T, submit submitter) {
			j := submit(ops(step("first"), step("flaky")), scripts{"flaky": failsFirst(2, "busy", false)})
			if runs := j.completes(`["first", "ok"]`).Runs; runs.Failures != 0 || runs.Attempts != 1 {
				t.Errorf("the job took %+v", runs)
			}
			j.had(map[string]int{"first": 1, "flaky": 3})
		},
		"a long backoff suspends the job until an operator releases it": func(t *testing.T, submit submitter) {
			j := submit(ops(op{Op: "step", Name: "flaky", BackoffMs: day}), scripts{"flaky": failsFirst(1, "busy", false)})
			if failing := j.awaitSuspension().Runs.FailingSteps; len(failing) != 1 || failing[0].Code != "busy" {
				t.Errorf("the failing steps are %+v", failing)
			}
			_, err := j.client.UpdateProcess(t.Context(), j.id, registry.ProcessUpdate{NotBefore: new(registry.Moment)})
			check(t, err)
			j.completes(`["ok"]`)
		},
		"a retry under a limit key needs a new claim": func(t *testing.T, submit submitter) {
			j := submit(ops(step("flaky")), scripts{"flaky": failsFirst(1, "busy", false)}, work.LimitKeys("provider"))
			if runs := j.completes(`["ok"]`).Runs; runs.Attempts != 2 || runs.Failures != 0 {
				t.Errorf("the job took %+v", runs)
			}
		},
		"continue runs only the failed step again": func(t *testing.T, submit submitter) {
			j := submit(ops(step("reserve"), step("order", op{Op: "step", Name: "charge", Attempts: 2})), scripts{"charge": failsFirst(2, "busy", false)})
			if output := j.ends(registry.StateFailed, "busy").Status.AwaitOutput; output.Class != registry.ClassResourceLimit || !strings.Contains(string(output.Raw), "order") {
				t.Errorf("the output is %+v", output)
			}
			_, err := j.client.ContinueProcess(t.Context(), j.id, registry.Continuation{})
			check(t, err)
			j.completes(`["reserve", ["ok"]]`)
			j.had(map[string]int{"reserve": 1, "order": outerRuns(kind, 1), "charge": 3})
		},
		"continue is rejected after a fallback": func(t *testing.T, submit submitter) {
			j := submit(ops(caught(step("card")), step("invoice"), op{Op: "fail", Code: "broken", Final: new(true)}), scripts{"card": failsFirst(1, "declined", true)})
			j.ends(registry.StateFailed, "broken")
			if _, err := j.client.ContinueProcess(t.Context(), j.id, registry.Continuation{}); err == nil || !strings.Contains(err.Error(), "invoice") {
				t.Errorf("continue returned %v; %s", err, j.describe())
			}
		},
		"a handled failure is replayed": func(t *testing.T, submit submitter) {
			j := submit(ops(caught(step("card")), signalWait("go")), scripts{"card": failsFirst(1, "declined", true)})
			j.awaitSuspension()
			j.signal("go", true)
			j.completes(`[{"caught": "declined"}, true]`)
			j.had(map[string]int{"card": 1})
		},
		"a step times out": func(t *testing.T, submit submitter) {
			g := newGate()
			j := submit(ops(caught(op{Op: "step", Name: "slow", TimeoutMs: 1000, Attempts: 1})), scripts{"slow": g.then(returns("1"))})
			j.completes(`[{"caught": "step_timeout"}]`)
		},
		"a failing handler uses up its attempts": func(t *testing.T, submit submitter) {
			j := submit(ops(step("once"), op{Op: "fail", Code: "flaky", Final: new(false)}), nil, work.Attempts(3))
			if runs := j.ends(registry.StateFailed, "flaky").Runs; runs.Failures != 3 {
				t.Errorf("the job took %+v", runs)
			}
			j.had(map[string]int{"once": 1})
		},
		"a name that is used twice fails the job": func(t *testing.T, submit submitter) {
			j := submit(ops(step("pay"), op{Op: "swallow", Ops: []op{step("pay")}}, step("later")), nil)
			j.ends(registry.StateFailed, work.FailureInvalidStep)
			j.had(map[string]int{"pay": 1})
		},
		"without a value store, a large result fails the job, and runs once": func(t *testing.T, submit submitter) {
			for _, size := range []int{registry.MaxJSONBytes - 10, 3 * registry.MaxJSONBytes} {
				j := submit(ops(op{Op: "swallow", Ops: []op{step("large")}}, step("later")), scripts{"large": returns(`"` + strings.Repeat("x", size) + `"`)})
				j.ends(registry.StateFailed, work.FailureOutput)
				j.had(map[string]int{"large": 1})
			}
		},
		"text is written once, despite retries and replays": func(t *testing.T, submit submitter) {
			retried := caught(step("retried", write("again "), op{Op: "fail", Code: "busy", Final: new(false)}))
			retried.Attempts, retried.BackoffMs = 3, 1
			j := submit(ops(write("first "), step("outer", write("é😀 "), step("inner", write("inner "))), retried, write("outside "), signalWait("go"), write("last")), nil)
			j.awaitSuspension()
			j.signal("go", true)
			j.wrote("first é😀 inner again outside last")
		},
		"a journal of several pages is replayed": func(t *testing.T, submit submitter) {
			var large []op
			s, want := scripts{}, map[string]int{"outer": outerRuns(kind, 1)}
			for i := range 5 {
				name := fmt.Sprint("page ", i)
				large, s[name], want[name] = append(large, step(name)), returns(`"`+strings.Repeat("x", 900_000)+`"`), 1
			}
			j := submit(ops(step("outer", append(large, signalWait("go"), op{Op: "fail", Code: "enough", Final: new(true)})...)), s)
			j.awaitSuspension()
			j.signal("go", true)
			j.ends(registry.StateFailed, "enough")
			j.had(want)
		},
		"a timer suspends the job": func(t *testing.T, submit submitter) {
			j := submit(ops(step("before"), op{Op: "timer", Name: "pause", Ms: 2000}, step("after")), nil)
			if record := j.completes(`["before", null, "after"]`); record.EndedAtMs < record.CreatedAtMs+2000 || record.Runs.Failures != 0 {
				t.Errorf("it finished early, or failed: %s", j.describe())
			}
			j.had(map[string]int{"before": 1, "after": 1})
		},
		"signals are taken in order, and a bad one is skipped": func(t *testing.T, submit submitter) {
			j := submit(ops(scope("1", signalWait("vote")), scope("2", op{Op: "signal", Name: "vote", Ms: day}), signalWait("end")), nil)
			for _, value := range []any{false, map[string]int{"not": 1}, []int{2}, true} {
				j.signal("vote", value)
			}
			j.await("the bad signals are shown", func(r *registry.ProcessRecord) bool { return len(r.Runs.Warnings) == 2 && r.Runs.Parked != nil })
			j.signal("end", true)
			j.completes(`[[false], [true], true]`)
		},
		"a wait that has timed out takes no later signal": func(t *testing.T, submit submitter) {
			j := submit(ops(scope("1", op{Op: "signal", Name: "vote", Ms: 50}), step("remind"), scope("2", signalWait("vote"))), nil)
			j.awaitEffect("remind", 1)
			j.awaitSuspension()
			j.signal("vote", true)
			j.completes(`[["timeout"], "remind", [true]]`)
		},
		"a question is asked again after a bad answer": func(t *testing.T, submit submitter) {
			j := submit(ops(op{Op: "ask", Name: "refund", Ms: day}, signalWait("end")), nil)
			check(t, work.Answer(t.Context(), j.client, j.id, j.awaitEffect("refund", 1).Number, []string{"perhaps"}))
			check(t, work.Answer(t.Context(), j.client, j.id, j.awaitEffect("refund", 2).Number, true))
			j.await("the answer is recorded", func(r *registry.ProcessRecord) bool { return r.Runs.Parked != nil && r.Runs.NotBeforeMs == 0 })
			j.signal("end", false)
			j.completes(`[true, false]`)
			j.had(map[string]int{"refund": 2})
		},
		"a question expires": func(t *testing.T, submit submitter) {
			j := submit(ops(caught(op{Op: "ask", Name: "refund", Ms: 700})), nil)
			j.completes(`[{"caught": "no_answer"}]`)
		},
		"a question that cannot be sent fails": func(t *testing.T, submit submitter) {
			submit(ops(op{Op: "ask", Name: "refund", Ms: day}), scripts{"refund": failsFirst(1, "bounced", true)}).ends(registry.StateFailed, "bounced")
		},
		"many children wake their parent once": func(t *testing.T, submit submitter) {
			var inputs []program
			var want []string
			for i := range 120 {
				inputs, want = append(inputs, ops(echo(fmt.Sprint(i)))), append(want, fmt.Sprintf("[%d]", i))
			}
			j := submit(ops(children(inputs...), signalWait("end")), nil)
			j.await("it waits for the signal", func(r *registry.ProcessRecord) bool { return r.Runs.Parked != nil && r.Runs.Parked.EventTypes != nil })
			j.signal("end", true)
			if record := j.completes("[[" + strings.Join(want, ",") + "], true]"); record.Runs.Attempts > 3 || record.Descendants.Completed != 120 {
				t.Errorf("%s has the runs %+v and the children %+v", j.id, record.Runs, record.Descendants)
			}
		},
		"a failed child fails its parent, which cancels the others": func(t *testing.T, submit submitter) {
			j := submit(ops(children(ops(signalWait("never")), ops(op{Op: "fail", Code: "broken", Final: new(true)}))), nil)
			j.ends(registry.StateFailed, "broken")
			j.await("the other child is canceled", func(r *registry.ProcessRecord) bool { return r.Descendants.Cancelled == 1 })
		},
		"parallel branches replay in any order": func(t *testing.T, submit submitter) {
			g := newGate()
			j := submit(ops(parallel([]op{step("slow"), step("a")}, []op{step("fast"), step("b"), signalWait("go")})), scripts{"slow": g.then(returns("1"))})
			j.awaitEffect("b", 1)
			close(g.opened)
			j.awaitSuspension()
			j.signal("go", true)
			j.completes(`[[[1, "a"], ["fast", "b", true]]]`)
			j.had(map[string]int{"slow": 1, "a": 1, "fast": 1, "b": 1})
		},
		"a replay sees the failure that came first": func(t *testing.T, submit submitter) {
			g := newGate()
			j := submit(ops(caught(parallel([]op{step("late")}, []op{step("early")})), step("next"), signalWait("go")),
				scripts{"late": g.then(failsFirst(9, "late", true)), "early": failsFirst(9, "early", true)})
			j.awaitEffect("next", 1)
			close(g.opened)
			j.awaitSuspension()
			j.signal("go", true)
			j.completes(`[{"caught": "early"}, "next", true]`)
		},
		"a signal arrives while a step is in flight": func(t *testing.T, submit submitter) {
			g := newGate()
			j := submit(ops(parallel([]op{step("slow")}, []op{signalWait("go"), step("reply")})), scripts{"slow": g.then(returns("1"))})
			j.awaitEffect("slow", 1)
			j.signal("go", true)
			j.awaitEffect("reply", 1)
			close(g.opened)
			j.completes(`[[[1], [true, "reply"]]]`)
		},
		"a slow branch still sends its request": func(t *testing.T, submit submitter) {
			j := submit(ops(parallel([]op{signalWait("reply")}, []op{{Op: "dawdle", Ms: 900}, step("request")})), nil)
			j.awaitEffect("request", 1)
			j.signal("reply", true)
			j.completes(`[[[true], [null, "request"]]]`)
		},
		"a broad catch cannot swallow a suspension": func(t *testing.T, submit submitter) {
			j := submit(ops(op{Op: "swallow", Ops: []op{signalWait("approve")}}, step("ship")), nil)
			j.awaitSuspension()
			j.had(map[string]int{})
			j.signal("approve", true)
			j.completes(`[[true], "ship"]`)
		},
		"versions and progress are recorded": func(t *testing.T, submit submitter) {
			j := submit(ops(op{Op: "version", Name: "v", Latest: 2}, op{Op: "progress", Value: []byte("50")}, signalWait("go"), op{Op: "version", Name: "w", Latest: 3}), nil)
			j.awaitSuspension()
			if status, err := work.Status(t.Context(), j.client, j.id); err != nil || string(status.Progress) != "50" {
				t.Errorf("the progress is %s, %v", status.Progress, err)
			}
			j.signal("go", true)
			j.completes(`[2, null, true, 3]`)
		},
		"a cancellation interrupts a step, and runs the cleanup": func(t *testing.T, submit submitter) {
			g := newGate()
			j := submit(program{Ops: []op{step("book"), step("slow"), step("never")}, Cleanup: []op{step("undo")}}, scripts{"slow": g.then(returns("1"))})
			j.awaitEffect("slow", 1)
			check(t, work.Cancel(t.Context(), j.client, j.id, "changed my mind"))
			receive(t, g.aborted, "the step is aborted")
			if output := j.ends(registry.StateCancelled, "").Status.AwaitOutput; output.Message != "changed my mind" {
				t.Errorf("the output is %+v", output)
			}
			j.had(map[string]int{"book": 1, "slow": 1, "undo": 1})
		},
		"a suspended job cleans up, with waits and children": func(t *testing.T, submit submitter) {
			cleanup := []op{step("undo"), children(ops(op{Op: "timer", Name: "pause", Ms: 600})), step("notify")}
			j := submit(program{Ops: []op{step("book"), signalWait("never"), step("ship")}, Cleanup: cleanup}, nil, work.CleanupTimeout(time.Minute))
			j.awaitSuspension()
			check(t, work.Cancel(t.Context(), j.client, j.id, ""))
			if children := j.ends(registry.StateCancelled, "").Descendants; children == nil || children.Completed != 1 {
				t.Errorf("the children are %+v", children)
			}
			j.had(map[string]int{"book": 1, "undo": 1, "notify": 1})
		},
		"a forced cancellation stops the handler": func(t *testing.T, submit submitter) {
			g := newGate()
			j := submit(ops(step("slow"), step("never")), scripts{"slow": g.then(returns("1"))})
			j.awaitEffect("slow", 1)
			_, err := j.client.AppendEvent(t.Context(), j.id, registry.ForcedCancelRequest(j.id, nil), nil)
			check(t, err)
			receive(t, g.aborted, "the step is aborted")
			j.await("the lease is released", func(r *registry.ProcessRecord) bool { return len(r.Runs.PastLeases) == 1 })
			j.had(map[string]int{"slow": 1})
		},
		"an at-most-once job is neither retried nor suspended": func(t *testing.T, submit submitter) {
			j := submit(ops(step("flaky")), scripts{"flaky": failsFirst(1, "busy", false)}, work.Once())
			j.ends(registry.StateFailed, "busy")
			j.had(map[string]int{"flaky": 1})
			submit(ops(signalWait("go")), nil, work.Once()).ends(registry.StateFailed, work.FailureCannotWait)
			if record := submit(ops(echo("1")), nil, work.Once()).completes("[1]"); record.FirstStarted == nil {
				t.Error("its start was not recorded")
			}
		},
		"jobs with a serial key run in order": func(t *testing.T, submit submitter) {
			g := newGate()
			first := submit(ops(step("slow")), scripts{"slow": g.then(returns("1"))}, work.Serial(kind))
			second := submit(ops(step("next")), nil, work.Serial(kind))
			first.awaitEffect("slow", 1)
			close(g.opened)
			ended := first.completes("[1]").EndedAtMs
			if started := second.completes(`["next"]`).FirstStarted.StartedAtMs; started < ended {
				t.Errorf("the second job started at %d, and the first finished at %d", started, ended)
			}
		},
	}
}

// TestAJobChangesItsLanguage has one language write a journal with every type of call, and another
// finish the job from it. A journal with turns stays in its language, and only a sequential trace is adopted.
func TestAJobChangesItsLanguage(t *testing.T) {
	t.Parallel()
	w := newWorld(t, "--value-store", t.TempDir())
	tests := make(map[string]func(*testing.T))
	for _, from := range languageNames() {
		for _, to := range languageNames() {
			name := from + " to " + to
			switch {
			case from == to && !recordsTurns(from):
				continue
			case from != to && recordsTurns(from):
				tests[name] = func(t *testing.T) { keepLanguage(t, w, from, to) }
				continue
			case from != to && recordsTurns(to):
				tests[name] = func(t *testing.T) { handBack(t, w, from, to) }
			default:
				tests[name] = func(t *testing.T) { handOver(t, w, from, to, "", suspendAfterEveryCall, finishAfterEveryCall) }
				tests[name+" with text"] = func(t *testing.T) { takeOver(t, w, takeOverText, from+"-"+to+"-text", from, to) }
			}
			tests[name+" with large values"] = func(t *testing.T) { handOver(t, w, from, to, "-large", suspendWithLargeValues, finishWithLargeValues) }
		}
	}
	concurrently(t, 3, tests)
}

// keepLanguage has two ready jobs, of which the other language may take only the one that it has begun.
func keepLanguage(t *testing.T, w *world, language, other string) {
	kind := language + "-" + other
	begin := func(language string) *job {
		worker := w.start(t, language, kind)
		j := w.submit(t, kind, ops(step("first"), signalWait("go"), step("last")), nil)
		j.awaitSuspension()
		worker.shutDown(t)
		return j
	}
	traced, marked := begin(other), begin(language)
	marked.signal("go", true)
	traced.signal("go", true)
	w.start(t, other, kind)
	traced.completes(`["first", true, "last"]`)
	marked.wasPassedOver()
	w.start(t, language, kind)
	marked.hadNoTrouble(marked.completes(`["first", true, "last"]`))
	marked.had(map[string]int{"first": 1, "last": 1})
}

// wasPassedOver checks that the job has turns and is ready, but has not been claimed since its first attempt.
func (j *job) wasPassedOver() {
	j.t.Helper()
	if runs := j.record().Runs; runs.Journal != registry.JournalTurns || runs.Parked != nil || runs.Attempts != 1 {
		j.t.Fatalf("want a ready job with turns and one attempt; %s", j.describe())
	}
}

// handBack has a journal that the second language cannot adopt.
func handBack(t *testing.T, w *world, from, to string) {
	kind := from + "-" + to
	first := w.start(t, from, kind)
	j := suspendAfterEveryCall(t, w, kind)
	first.shutDown(t)
	wakeAfterEveryCall(j)
	j.stopsAsOutdated(func() { w.start(t, to, kind) })
	w.start(t, from, kind)
	j.hadNoTrouble(completesEveryCall(j, "2"))
}

// successors returns for each language the next one that can take its sequential jobs.
func successors() map[string]string {
	names := languageNames()
	next := make(map[string]string)
	for i, name := range names {
		next[name] = names[(i+1)%len(names)]
		if recordsTurns(name) {
			next[name] = name
		}
	}
	return next
}

func handOver(t *testing.T, w *world, from, to, suffix string, suspend func(*testing.T, *world, string) *job, finish func(*job)) {
	kind := from + "-" + to + suffix
	first := w.start(t, from, kind)
	j := suspend(t, w, kind)
	first.shutDown(t)
	w.start(t, to, kind)
	finish(j)
}

// decades keeps the waits of a job open in a release's fixture.
const decades = 50 * 365 * day

func suspendAfterEveryCall(t *testing.T, w *world, kind string) *job {
	children := func(name string, inputs ...program) op {
		return op{Op: "children", Name: name, Kind: kind, Inputs: inputs}
	}
	j := w.submit(t, kind, ops(
		step("a/b", step("inner")), step("flaky"), caught(step("card")), op{Op: "version", Name: "v", Latest: 2}, op{Op: "timer", Name: "pause", Ms: 1},
		scope("é", op{Op: "signal", Name: "😀", Ms: day}, op{Op: "signal", Name: "late", Ms: 1}), op{Op: "ask", Name: "refund", Ms: day}, caught(op{Op: "ask", Name: "ignored", Ms: 1}),
		children("part", ops(echo("9007199254740993")), ops(echo("2"))), caught(children("bad", ops(op{Op: "fail", Code: "broken", Final: new(true)}))),
		parallel([]op{step("x"), op{Op: "ask", Name: "open", Ms: decades}}, []op{step("y"), op{Op: "signal", Name: "go", Ms: decades}}), step("last"),
	), scripts{"flaky": failsFirst(1, "busy", false), "card": failsFirst(1, "declined", true)})
	j.signal("😀", true)
	check(t, work.Answer(t.Context(), j.client, j.id, j.awaitEffect("refund", 1).Number, false))
	j.awaitEffect("open", 1)
	j.awaitEffect("y", 1)
	j.awaitSuspension()
	return j
}

func finishAfterEveryCall(j *job) {
	wakeAfterEveryCall(j)
	j.hadNoTrouble(completesEveryCall(j, "2"))
}

func wakeAfterEveryCall(j *job) {
	check(j.t, work.Answer(j.t.Context(), j.client, j.id, j.made("open")[0].Number, true))
	j.signal("go", false)
}

// completesEveryCall awaits a job of suspendAfterEveryCall, whose call "v" has returned this version.
func completesEveryCall(j *job, version string) registry.ProcessRecord {
	record := j.completes(`[["inner"], "ok", {"caught": "declined"}, ` + version + `, null, [true, "timeout"], false, {"caught": "no_answer"},
		[[9007199254740993], [2]], {"caught": "broken"}, [["x", true], ["y", false]], "last"]`)
	j.had(map[string]int{"a/b": 1, "inner": 1, "flaky": 2, "card": 1, "refund": 1, "ignored": 1, "x": 1, "y": 1, "open": 1, "last": 1})
	starts := slices.DeleteFunc(j.events(), func(e registry.ProcessEvent) bool { return !strings.HasPrefix(e.ReplayKey, "work.start:") })
	if record.Runs.Failures > 0 || len(starts) != 10 {
		j.t.Errorf("the workers disagree about the journal, which has %d starts: %s", len(starts), j.describe())
	}
	return record
}

var largeValue = `"` + strings.Repeat("é", registry.MaxJSONBytes/2) + `"`

// suspendWithLargeValues has a large input, step result, child's input and result, and final result.
func suspendWithLargeValues(t *testing.T, w *world, kind string) *job {
	child := op{Op: "children", Name: "part", Kind: kind, Inputs: []program{ops(echo(largeValue))}}
	j := w.submit(t, kind, ops(write("before "), step("fetch"), child, step("ready"), signalWait("go"), write("after")), scripts{"fetch": returns(largeValue)})
	j.awaitEffect("ready", 1)
	j.awaitSuspension()
	return j
}

func finishWithLargeValues(j *job) {
	j.signal("go", true)
	got, err := work.Await[json.RawMessage](j.t.Context(), j.client, j.id)
	check(j.t, err)
	if !registry.EqualJSON(registry.JSON(got), registry.JSON(`[null,`+largeValue+`,[[`+largeValue+`]],"ready",true,null]`)) {
		j.t.Errorf("the result has %d bytes: %.100s", len(got), got)
	}
	j.had(map[string]int{"fetch": 1, "ready": 1})
	j.wrote("before after")
}
