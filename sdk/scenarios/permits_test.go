//go:build unix && slow

package scenarios

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"maps"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestPermits(t *testing.T) {
	t.Parallel()
	w, tests := newWorldOf(t, 1), make(map[string]func(*testing.T))
	for _, language := range languageNames() {
		w.start(t, language, language)
		for name, scenario := range permitScenarios(w, language) {
			tests[language+"/"+name] = func(t *testing.T) { scenario(t, w.submitter(t, language)) }
		}
		tests[language+"/an at-most-once step is not repeated after a kill"] = func(t *testing.T) {
			takeOver(t, w, killDuringOnceStep, language+"-once", language, language)
		}
	}
	concurrently(t, 8, tests)
}

func permitScenarios(w *world, kind string) map[string]func(*testing.T, submitter) {
	scenarios := map[string]func(*testing.T, submitter){
		"a step waits for a slot, and suspends its job": func(t *testing.T, submit submitter) {
			key, g := w.keyWithOneSlot(t), newGate()
			holder := submit(ops(limited(key, step("call"))), scripts{"call": g.then(returns("1"))})
			holder.awaitEffect("call", 1)
			waiter := submit(ops(limited(key, step("call"))), nil)
			waiter.awaitSuspension()
			waiter.had(nil)
			close(g.opened)
			if runs := waiter.completes(`["call"]`).Runs; runs.Failures != 0 {
				t.Errorf("the job took %+v", runs)
			}
		},
		"steps borrow the slot of their job": func(t *testing.T, submit submitter) {
			key := w.keyWithOneSlot(t)
			branches := parallel([]op{limited(key, step("a"))}, []op{limited(key, step("b"))})
			submit(ops(branches), nil, work.LimitKeys(key)).completes(`[[["a"], ["b"]]]`)
		},
		"a canceled job cleans up beyond its budget": func(t *testing.T, submit submitter) {
			p := program{Ops: []op{estimated(10, step("book")), signalWait("paid")}, Cleanup: []op{estimated(10, step("undo"))}}
			j := submit(p, nil, work.Budget(tokens(10)), work.CleanupTimeout(milliseconds(day)))
			j.awaitSuspension()
			check(t, work.Cancel(t.Context(), w.client, j.id, "enough"))
			j.ends(registry.StateCancelled, "")
			j.used("tokens=20", "tokens=20")
		},
		"a step pauses its key for other jobs": func(t *testing.T, submit submitter) {
			key := w.keyWithOneSlot(t)
			refused := caught(limited(key, op{Op: "step", Name: "call", Attempts: 1}))
			pauses := func(context.Context, int) response { return response{PauseKey: key, PauseMs: day} }
			submit(ops(refused), scripts{"call": pauses}).completes(`[{"caught": "rate_limited"}]`)
			other := submit(ops(limited(key, step("call"))), nil)
			other.awaitSuspension()
			other.had(nil)
			check(t, w.client.ResumeLimit(t.Context(), registry.LimitTarget{Key: key}))
			other.completes(`["call"]`)
		},
		"an exhausted budget is a failure that the handler can catch": func(t *testing.T, submit submitter) {
			p := ops(estimated(6, step("first")), caught(estimated(6, step("second"))), signalWait("go"), estimated(4, step("last")))
			j := submit(p, nil, work.Budget(tokens(10)))
			j.awaitSuspension()
			j.signal("go", true)
			j.completes(`["first", {"caught": "budget_exhausted"}, true, "last"]`)
			j.had(map[string]int{"first": 1, "last": 1})
			j.used("tokens=10", "tokens=10")
		},
		"a job waits until its budget is raised": func(t *testing.T, submit submitter) {
			j := submit(ops(estimated(6, step("first")), estimated(6, step("second"))), nil, work.Budget(tokens(10)), work.WaitForBudget())
			j.awaitSuspension()
			j.had(map[string]int{"first": 1})
			check(t, work.RaiseBudget(t.Context(), w.client, j.id, tokens(2)))
			j.completes(`["first", "second"]`)
		},
		"every run is charged its usage, or else its estimate": func(t *testing.T, submit submitter) {
			flaky := func(_ context.Context, n int) response {
				if n == 1 {
					return response{Code: "busy", Usage: tokens(1)}
				}
				return succeed("ok")
			}
			child := op{Op: "children", Name: "part", Kind: kind, Inputs: []program{ops(estimated(1000, step("spend")))}}
			j := submit(ops(estimated(20, step("flaky")), step("unestimated"), child), scripts{"flaky": flaky, "unestimated": uses(300)})
			j.completes(`["ok", "ok", [["spend"]]]`)
			j.used("tokens=321", "tokens=1321")
		},
		"an at-most-once step has one attempt, and makes no calls": func(t *testing.T, submit submitter) {
			slow := op{Op: "step", Name: "slow", TimeoutMs: 200}
			j := submit(ops(caught(atMostOnce(step("flaky"))), caught(atMostOnce(slow))), scripts{"flaky": failsFirst(1, "busy", false), "slow": newGate().then(returns("1"))})
			j.completes(`[{"caught": "busy"}, {"caught": "outcome_unknown"}]`)
			nested := submit(ops(atMostOnce(step("outer", step("inner")))), nil)
			nested.ends(registry.StateFailed, work.FailureInvalidStep)
			nested.had(map[string]int{"outer": 1})
		},
	}
	if !recordsTurns(kind) {
		maps.Copy(scenarios, outerStepScenarios(w))
	}
	return scenarios
}

func outerStepScenarios(w *world) map[string]func(*testing.T, submitter) {
	return map[string]func(*testing.T, submitter){
		"steps borrow the slot of their job and outer step": func(t *testing.T, submit submitter) {
			key := w.keyWithOneSlot(t)
			inner := parallel([]op{limited(key, step("a"))}, []op{limited(key, step("b"))})
			j := submit(ops(limited(key, step("outer", inner))), nil, work.LimitKeys(key))
			j.completes(`[[[["a"], ["b"]]]]`)
		},
		"a suspension frees the slot of an outer step, and charges its usage": func(t *testing.T, submit submitter) {
			key := w.keyWithOneSlot(t)
			j := submit(ops(limited(key, estimated(10, step("outer", signalWait("go"))))), scripts{"outer": uses(3)})
			j.awaitSuspension()
			submit(ops(limited(key, step("other"))), nil).completes(`["other"]`)
			j.signal("go", true)
			j.completes(`[[true]]`)
			j.used("tokens=6", "tokens=6")
		},
		"a canceled job enters an outer step, and cleans up beyond its budget": func(t *testing.T, submit submitter) {
			p := program{Ops: []op{estimated(10, step("book", signalWait("paid")))}, Cleanup: []op{estimated(10, step("undo"))}}
			j := submit(p, nil, work.Budget(tokens(10)), work.CleanupTimeout(milliseconds(day)))
			j.awaitSuspension()
			check(t, work.Cancel(t.Context(), w.client, j.id, "enough"))
			j.await("the job is canceled", func(r *registry.ProcessRecord) bool { return r.Status.State == registry.StateCancelled })
			j.used("tokens=30", "tokens=30")
		},
	}
}

func killDuringOnceStep(t *testing.T, start starter, submit submitter) {
	doomed := start(shortLease)
	j := submit(ops(caught(atMostOnce(estimated(5, step("pay")))), step("after")), scripts{"pay": newGate().then(returns("1"))})
	j.awaitEffect("pay", 1)
	doomed.kill()
	start()
	j.completes(`[{"caught": "outcome_unknown"}, "after"]`)
	j.had(map[string]int{"pay": 1, "after": 1})
	j.used("tokens=5", "tokens=5")
}

func (w *world) keyWithOneSlot(t *testing.T) string {
	key := rand.Text()
	check(t, w.client.SetLimit(t.Context(), registry.LimitTarget{Key: key}, registry.Limit{Running: new(uint64(1))}))
	return key
}

// used checks the usage of the job and of its tree.
func (j *job) used(own, tree string) {
	j.t.Helper()
	record, err := j.client.GetProcess(j.t.Context(), j.id)
	check(j.t, err)
	usage := cmp.Or(record.Runs.Usage, new(registry.Usage))
	if rules.DescribeAmounts(usage.Own) != own || rules.DescribeAmounts(usage.Tree) != tree {
		j.t.Errorf("want the usage %s, and %s in the tree; %s", own, tree, j.describe())
	}
}

func tokens(n uint64) work.Units { return work.Units{"tokens": n} }

func uses(n uint64) script {
	return func(context.Context, int) response { return response{Value: json.RawMessage(`"ok"`), Usage: tokens(n)} }
}

func limited(key string, o op) op {
	o.LimitKeys = []string{key}
	return o
}

func estimated(n uint64, o op) op {
	o.Estimate = tokens(n)
	return o
}

func atMostOnce(o op) op {
	o.Once = true
	return o
}
