//go:build unix && slow

package scenarios

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// shortLease lets a test outlast a lease, and still leaves a busy machine time to renew it.
const (
	shortLease    = "SCENARIO_LEASE_MS=3000"
	outlastsLease = 4000
)

// shutDown drains a worker, and checks that it exits without an error.
func (p *worker) shutDown(t *testing.T) {
	t.Helper()
	check(t, p.Process.Signal(syscall.SIGTERM))
	receive(t, p.exited, "the worker exits")
	if !p.ProcessState.Success() {
		t.Errorf("the worker ended with %v", p.ProcessState)
	}
}

// starter starts a worker of the language under test.
type starter func(settings ...string) *worker

type faultScenario func(*testing.T, starter, submitter)

// In takeoverScenarios, a second worker finishes the job of the first.
var takeoverScenarios = map[string]faultScenario{
	"another worker resumes the job of a killed one": func(t *testing.T, start starter, submit submitter) {
		doomed := start(shortLease)
		j := submit(ops(step("first"), step("slow")), scripts{"slow": newGate().then(returns("1"))})
		once := submit(ops(step("slow")), scripts{"slow": newGate().then(returns("1"))}, work.Once())
		key := j.awaitEffect("slow", 1).Key
		once.awaitEffect("slow", 1)
		check(t, doomed.Process.Kill())
		start()
		j.completes(`["first", 1]`)
		j.had(map[string]int{"first": 1, "slow": 2})
		if j.made("slow")[1].Key != key {
			t.Error("the idempotency key has changed")
		}
		once.had(map[string]int{"slow": 1})
	},
	"a step that runs again replaces the text of a killed worker": func(t *testing.T, start starter, submit submitter) {
		doomed := start(shortLease)
		j := submit(ops(write("a"), step("first", write("b")), step("outer", write("c"), step("slow"), write("d"))), scripts{"slow": newGate().then(returns("1"))})
		j.awaitText("c")
		j.awaitEffect("slow", 1)
		check(t, doomed.Process.Kill())
		start()
		j.wrote("abcd")
	},
	"text outside steps is neither repeated nor replaced": takeOverText,
	"a superseded worker changes nothing, and starts no step": func(t *testing.T, start starter, submit submitter) {
		stalled, g := start(shortLease), newGate()
		j := submit(ops(step("slow"), step("next")), scripts{"slow": g.then(func(_ context.Context, n int) response { return succeed(n) })})
		j.awaitEffect("slow", 1)
		check(t, stalled.Process.Signal(syscall.SIGSTOP))
		start()
		j.completes(`[2, "next"]`)
		close(g.opened)
		check(t, stalled.Process.Signal(syscall.SIGCONT))
		stalled.shutDown(t)
		j.completes(`[2, "next"]`)
		j.had(map[string]int{"slow": 2, "next": 1})
	},
	"the drain timeout releases a job, and abandons an at-most-once one": func(t *testing.T, start starter, submit submitter) {
		draining := start("SCENARIO_DRAIN_MS=100", "SCENARIO_LEASE_MS=600000")
		j := submit(ops(step("first"), step("slow")), scripts{"slow": newGate().then(returns("1"))})
		once := submit(ops(step("slow")), scripts{"slow": newGate().then(returns("1"))}, work.Once())
		j.awaitEffect("slow", 1)
		once.awaitEffect("slow", 1)
		draining.shutDown(t)
		once.ends(registry.StateAbandoned, "")
		start()
		if runs := j.completes(`["first", 1]`).Runs; runs.Failures != 0 {
			t.Errorf("the job took %+v", runs)
		}
		j.had(map[string]int{"first": 1, "slow": 2})
	},
}

// takeOver runs a scenario whose first worker has one language, and whose others have another.
func takeOver(t *testing.T, w *world, scenario faultScenario, kind, from, to string) {
	next := from
	start := func(settings ...string) *worker {
		started := w.start(t, next, kind, settings...)
		next = to
		return started
	}
	scenario(t, start, w.submitter(t, kind))
}

// takeOverText has text between calls of every type. The second worker writes "g" again, because no
// recorded call follows it, and then enough further text to reach each number that the first has used.
func takeOverText(t *testing.T, start starter, submit submitter) {
	first := start("SCENARIO_DRAIN_MS=100")
	timer := func(name string) op { return op{Op: "timer", Name: name, Ms: 1} }
	calls := []op{
		write("a"), timer("pause"), write("b"), step("outer", step("inner")), write("c"),
		{Op: "signal", Name: "late", Ms: 1}, write("d"), caught(op{Op: "ask", Name: "ignored", Ms: 1}), write("e"),
		{Op: "version", Name: "v", Latest: 1}, parallel([]op{step("x")}, []op{timer("y")}), write("f"),
		scope("last", signalWait("go")), write("g"), step("slow"),
	}
	want := "abcdefg"
	for _, letter := range strings.Split("hijklmnopq", "") {
		calls = append(calls, write(letter), step(letter))
		want += letter
	}
	j := submit(ops(calls...), scripts{"slow": newGate().then(returns("1"))})
	j.signal("go", true)
	j.awaitText("g")
	j.awaitEffect("slow", 1)
	first.shutDown(t)
	start()
	j.wrote(want)
}

var leaseScenarios = map[string]faultScenario{
	"a handler that blocks keeps its job": func(t *testing.T, start starter, submit submitter) {
		start(shortLease)
		j := submit(ops(step("first"), op{Op: "block", Ms: outlastsLease}, step("last")), nil)
		j.awaitEffect("first", 1)
		other := submit(ops(step("other")), nil)
		for _, record := range []registry.ProcessRecord{j.completes(`["first", null, "last"]`), other.completes(`["other"]`)} {
			if record.Runs.Attempts != 1 || record.Runs.Failures != 0 {
				t.Errorf("a job took %+v", record.Runs)
			}
		}
	},
	"a drain renews leases and lets handlers finish": func(t *testing.T, start starter, submit submitter) {
		draining := start(shortLease, "SCENARIO_DRAIN_MS=60000")
		j := submit(ops(step("first"), op{Op: "dawdle", Ms: outlastsLease}, step("last")), nil)
		j.awaitEffect("first", 1)
		draining.shutDown(t)
		if runs := j.completes(`["first", null, "last"]`).Runs; runs.Attempts != 1 || runs.Failures != 0 {
			t.Errorf("the job took %+v", runs)
		}
	},
}

func TestWorkerFaults(t *testing.T) {
	t.Parallel()
	w, tests := newWorld(t), make(map[string]func(*testing.T))
	scenarios := maps.Clone(takeoverScenarios)
	maps.Copy(scenarios, leaseScenarios)
	for _, language := range languageNames() {
		for name, scenario := range scenarios {
			kind := fmt.Sprint(language, len(tests))
			tests[language+"/"+name] = func(t *testing.T) {
				scenario(t, func(settings ...string) *worker { return w.start(t, language, kind, settings...) }, w.submitter(t, kind))
			}
		}
	}
	concurrently(t, 5, tests)
}

func TestWorkersAreListedAndDeclareSchedules(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for _, language := range languageNames() {
		w.start(t, language, language, "SCENARIO_CRON=@every 1s")
	}
	for _, language := range languageNames() {
		nodetest.Eventually(t, "a scheduled job of "+language+" has completed", func() error {
			for job, err := range work.List(t.Context(), w.client, registry.ProcessListFilter{Status: registry.StatusCompleted}) {
				if err != nil || job.Kind == language {
					return err
				}
			}
			return fmt.Errorf("there is none")
		})
		nodetest.Eventually(t, "the worker of "+language+" is listed", func() error {
			list, err := w.client.ListWorkers(t.Context(), registry.WorkerQuery{Kind: language})
			if err == nil && (len(list.Workers) != 1 || list.Workers[0].Slots == 0 || !slices.Equal(list.Workers[0].Kinds, []string{language})) {
				err = fmt.Errorf("the list is %+v", list)
			}
			return err
		})
	}
}

func TestJobsSurviveTheLossOfTheLeader(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	var steps []op
	want := make(map[string]int)
	for i := range 20 {
		name := fmt.Sprint(i)
		steps, want[name] = append(steps, step(name)), 1
	}
	var jobs []*job
	g := gate{opened: make(chan struct{})}
	held := func(context.Context, int) response { <-g.opened; return succeed("0") }
	for _, language := range languageNames() {
		w.start(t, language, language)
		for range 30 {
			jobs = append(jobs, w.submit(t, language, ops(append(steps, op{Op: "timer", Name: "pause", Ms: 1})...), scripts{"0": held}))
		}
	}
	// All workers are busy when the leader dies.
	for i := 0; i < len(jobs); i += 30 {
		jobs[i].awaitEffect("0", 1)
	}
	leader, err := w.cluster.Leader(t.Context())
	close(g.opened)
	check(t, err)
	jobs[0].awaitEffect("3", 1)
	check(t, w.cluster.Node(leader).Kill())
	for _, j := range jobs {
		record := j.completes(`["0","1","2","3","4","5","6","7","8","9","10","11","12","13","14","15","16","17","18","19",null]`)
		j.had(want)
		if record.Runs.Failures > 0 {
			t.Errorf("an attempt has failed: %s", j.describe())
		}
	}
}
