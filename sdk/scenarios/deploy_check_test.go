//go:build unix && slow

package scenarios

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/deploycheck"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// checkedJob is a job that is brought into a state, and then checked with the code of a deploy.
type checkedJob struct {
	program program
	scripts scripts
	options []work.Option
	// reach defaults to waiting for a suspension.
	reach func(*job)
	// strict and lenient are the verdicts. The default is ok.
	strict, lenient deploycheck.Verdict
	// withTurns replaces strict in a language that records turns, where every job is strict.
	withTurns deploycheck.Verdict
	// names is a text that the verdict must contain.
	names string
}

func deploying(before []op, after ...op) program { return program{Ops: before, Deployed: after} }

func neverReturns(ctx context.Context, _ int) response {
	<-ctx.Done()
	return response{Code: "aborted"}
}

func running(name string) func(*job) { return func(j *job) { j.awaitEffect(name, 1) } }

func checkedJobs(kind, limit string) map[string]checkedJob {
	a, b, c, wait := step("a"), step("b"), step("c"), signalWait("go")
	abc := []op{a, b, c, wait}
	children := func(inputs ...program) op { return op{Op: "children", Name: "child", Kind: kind, Inputs: inputs} }
	large := scripts{"a": returns(`"` + strings.Repeat("x", 1<<20+1000) + `"`)}
	never := scripts{"slow": neverReturns}
	retried := op{Op: "step", Name: "b", BackoffMs: 3_600_000}
	down := scripts{"b": failsFirst(1, "down", false)}
	fail := op{Op: "fail", Code: "bug", Final: new(false)}
	cleanup := []work.Option{work.CleanupTimeout(time.Hour)}
	cancel := func(j *job) {
		j.awaitSuspension()
		check(j.t, work.Cancel(j.t.Context(), j.client, j.id, ""))
		j.awaitEffect("slow", 1)
	}
	return map[string]checkedJob{
		"removed":                {program: deploying(abc, a, c, wait), strict: deploycheck.Diverges, lenient: deploycheck.Partial, names: `"b"`},
		"renamed":                {program: deploying(abc, a, step("b2"), c, wait), strict: deploycheck.Diverges, lenient: deploycheck.Repeats, names: `"b2"`},
		"reordered":              {program: deploying(abc, b, a, c, wait), strict: deploycheck.Diverges, names: `"a"`},
		"an early return":        {program: deploying(abc, a), strict: deploycheck.Diverges, lenient: deploycheck.Unused, names: `"b"`},
		"renamed after the wait": {program: deploying([]op{a, wait}, wait, step("a2")), strict: deploycheck.Diverges, lenient: deploycheck.Partial, names: `"a"`},
		"renamed after a backoff": {program: deploying([]op{a, retried}, retried, step("a2")), scripts: down,
			strict: deploycheck.Diverges, lenient: deploycheck.Partial, names: `"a"`},
		"the last step renamed": {program: deploying([]op{a, step("slow")}, step("a2"), step("slow")), scripts: never, reach: running("slow"),
			strict: deploycheck.Diverges, lenient: deploycheck.Repeats, names: `"a2"`},
		"renamed in a branch": {program: deploying([]op{parallel([]op{a}, []op{b}), wait}, parallel([]op{step("a2")}, []op{b}), wait),
			strict: deploycheck.Diverges, lenient: deploycheck.Repeats, names: `"0/a`},
		"a step becomes a wait": {program: deploying(abc, signalWait("a")), strict: deploycheck.Fails, lenient: deploycheck.Fails, names: "step_changed"},
		"a new error":           {program: deploying(abc, a, fail), strict: deploycheck.Fails, lenient: deploycheck.Fails, names: "bug"},
		"a submit outside of steps": {program: deploying(abc, a, op{Op: "submit", Kind: kind}, b, c, wait),
			strict: deploycheck.Unchecked, lenient: deploycheck.Unchecked, names: "not allowed during a deploy check"},
		"a wait inside a step": {program: ops(step("outer", a, wait)), strict: deploycheck.Partial, lenient: deploycheck.Partial, withTurns: deploycheck.OK, names: `"outer"`},

		"a step after the wait":    {program: deploying(abc, a, b, c, wait, step("new"))},
		"code after the last call": {program: deploying([]op{a, step("slow")}, a, op{Op: "exit"}), scripts: never, reach: running("slow")},
		"parallel branches":        {program: ops(parallel([]op{a, b}, []op{c, wait}, []op{step("slow")})), scripts: never, reach: running("slow")},
		"a slow branch":            {program: ops(parallel([]op{a, wait}, []op{{Op: "dawdle", Ms: 700}, b, step("slow")})), scripts: never, reach: running("slow")},
		"races":                    {program: ops(op{Op: "signal", Name: "lost", Ms: 1}, a, op{Op: "signal", Name: "open", Ms: 3_600_000}), reach: then("a")},
		"children":                 {program: ops(children(ops(a), ops(b)), c, wait), reach: then("c")},
		"a question":               {program: ops(a, op{Op: "ask", Name: "ok", Ms: 3_600_000})},
		"streams and progress":     {program: ops(write("one"), a, write("two"), op{Op: "progress", Value: json.RawMessage("1")}, wait)},
		"permits":                  {program: ops(limited(limit, a), atMostOnce(b), limited(limit, step("slow"))), scripts: never, reach: running("slow")},
		"a large value":            {program: ops(a, b, wait), scripts: large},
		"a caught failure":         {program: ops(caught(a), b, wait), scripts: scripts{"a": failsFirst(1, "declined", true)}},
		"a backoff":                {program: ops(a, retried), scripts: down},
		"continued as new":         {program: ops(a, op{Op: "continue", Ops: []op{b, wait}}), reach: then("b")},
		"a cleanup":                {program: program{Ops: []op{a, wait}, Cleanup: []op{step("undo"), step("slow")}}, scripts: never, options: cleanup, reach: cancel},
		"a failing handler": {program: ops(a, fail), options: []work.Option{work.Backoff(time.Hour, 0)}, reach: func(j *job) {
			j.await("the attempt has failed", func(r *registry.ProcessRecord) bool { return r.Runs.Failures > 0 })
		}},
		"no entries": {program: ops(a), options: []work.Option{work.After(time.Hour)}, reach: func(*job) {}, strict: deploycheck.Skipped, lenient: deploycheck.Skipped},
	}
}

// then waits for a step, and for the suspension after it.
func then(name string) func(*job) {
	return func(j *job) {
		j.awaitEffect(name, 1)
		j.awaitSuspension()
	}
}

// TestDeployCheck checks jobs of every shape, some of them with changed code.
func TestDeployCheck(t *testing.T) {
	t.Parallel()
	for _, language := range languageNames() {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			w := newWorldOf(t, 1, "--value-store", t.TempDir())
			t.Run("strict", func(t *testing.T) { checkShapes(t, w, language, "strict", "SCENARIO_VERSION=1") })
			t.Run("lenient", func(t *testing.T) { checkShapes(t, w, language, "lenient") })
			t.Run("faults", func(t *testing.T) { checkFaults(t, w, language) })
		})
	}
}

func checkShapes(t *testing.T, w *world, language, kind string, settings ...string) {
	cases, jobs := checkedJobs(kind, w.keyWithOneSlot(t)), make(map[string]*job)
	for name, c := range cases {
		jobs[name] = w.submit(t, kind, c.program, c.scripts, c.options...)
	}
	old := w.start(t, language, kind, append(settings, "SCENARIO_LEASE_MS=600000")...)
	for name, c := range cases {
		if c.reach == nil {
			jobs[name].awaitSuspension()
		} else {
			c.reach(jobs[name])
		}
	}
	old.kill()
	w.submit(t, "unhandled", ops(), nil) // it is committed after what the killed worker has sent
	effects, revision := countEffects(jobs), w.revision(t)

	report, code := w.checkDeploy(t, language, kind, append(settings, "SCENARIO_CHECKABLE=1", "SCENARIO_CRON=@every 1s", "SCENARIO_SUBMIT=1"))
	counts := make(map[deploycheck.Verdict]int)
	for name, c := range cases {
		if recordsTurns(language) && c.withTurns != "" {
			c.strict = c.withTurns
		}
		want := c.lenient
		if kind == "strict" || recordsTurns(language) {
			want = c.strict
		}
		if want == "" {
			want = deploycheck.OK
		}
		counts[want]++
		got := findingOf(report, jobs[name].id)
		if want != deploycheck.Skipped && (got.Verdict != want || want != deploycheck.OK && !strings.Contains(strings.ReplaceAll(got.Message, "'", `"`), c.names)) {
			t.Errorf("%s: got %s (%s), want %s with %s; %s", name, got.Verdict, got.Message, want, c.names, jobs[name].describe())
		}
	}
	if fmt.Sprint(report.Counts) != fmt.Sprint(counts) || code != 8 {
		t.Errorf("got %v and the exit code %d, want %v and 8; %+v", report.Counts, code, counts, report)
	}
	if after := countEffects(jobs); after != effects {
		t.Errorf("%d step functions have run", after-effects)
	}
	if after := w.revision(t); after != revision {
		t.Errorf("the cluster's revision has changed from %d to %d", revision, after)
	}
}

func checkFaults(t *testing.T, w *world, language string) {
	const kind = "faulty"
	before := []op{step("a"), signalWait("go")}
	want := map[*job]deploycheck.Verdict{
		w.submit(t, kind, deploying(before, op{Op: "exit"}), nil):                 deploycheck.Crashes,
		w.submit(t, kind, deploying(before, op{Op: "block", Ms: 3_600_000}), nil): deploycheck.Hangs,
		w.submit(t, kind, ops(before...), nil):                                    deploycheck.OK,
	}
	old := w.start(t, language, kind)
	for j := range want {
		j.awaitSuspension()
	}
	old.kill()
	report, code := w.checkDeploy(t, language, kind, []string{"SCENARIO_CHECKABLE=1"}, "--job-timeout=5s")
	for j, verdict := range want {
		if got := findingOf(report, j.id); got.Verdict != verdict || report.Counts[verdict] != 1 || code != 8 {
			t.Errorf("got %+v and the exit code %d, want %s and 8", report, code, verdict)
		}
	}
	for text, settings := range map[string][]string{"has not opted in": nil, "as a real worker": {"SCENARIO_CHECKABLE=1", "SCENARIO_IGNORE_CHECK=1"}} {
		report, code := w.checkDeploy(t, language, kind, settings)
		if got := findingOf(report, ""); !strings.Contains(got.Message, text) || report.Counts[deploycheck.Unchecked] != len(want) || code != 9 {
			t.Errorf("got %+v and the exit code %d, want %q and 9", report, code, text)
		}
	}
}

// checkDeploy runs `holdfast job check` with the scenario worker, which then follows each job's deployed program.
func (w *world) checkDeploy(t *testing.T, language, kind string, settings []string, flags ...string) (deploycheck.Report, int) {
	t.Helper()
	command := languages()[language]
	if slices.Contains(settings, "SCENARIO_IGNORE_CHECK=1") {
		command = slices.Concat([]string{"env", "HOLDFAST_CHECK="}, command)
	}
	defaults := []string{"SCENARIO_KIND=" + kind, "SCENARIO_URL=" + w.url, "SCENARIO_LEASE_MS=30000", "SCENARIO_DRAIN_MS=1", "SCENARIO_DEPLOYED=1", "HOLDFAST_REPLAY_TIMEOUT_MS=2000"}
	defaults = append(defaults, "SCENARIO_ADDRS="+w.cluster.Addrs()[0], "SCENARIO_NODES=http://"+w.cluster.Nodes()[0].HTTPAddr)
	return w.runCheck(t, slices.Concat([]string{"--kind", kind}, flags, []string{"--"}, command), slices.Concat(defaults, settings))
}

func (w *world) runCheck(t *testing.T, args, settings []string) (report deploycheck.Report, code int) {
	t.Helper()
	if !slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--max-findings") }) {
		args = append([]string{"--max-findings=0"}, args...)
	}
	args = append([]string{"job", "check", "--addrs", strings.Join(w.cluster.Addrs(), ","), "--output=json"}, args...)
	cmd := exec.CommandContext(t.Context(), w.binary, args...)
	var stderr bytes.Buffer
	cmd.Env, cmd.Stderr = append(cmd.Environ(), settings...), &stderr
	out, _ := cmd.Output() // the exit code is a result
	if err := json.Unmarshal(out, &report); err != nil {
		t.Errorf("the check has no report: %v\n%s", err, &stderr)
	}
	return report, cmd.ProcessState.ExitCode()
}

func findingOf(report deploycheck.Report, id string) deploycheck.Finding {
	for _, f := range report.Findings {
		if f.ID == id {
			return f
		}
	}
	return deploycheck.Finding{Verdict: deploycheck.OK}
}

func countEffects(jobs map[string]*job) (count int) {
	for _, j := range jobs {
		j.mu.Lock()
		for _, made := range j.effects {
			count += len(made)
		}
		j.mu.Unlock()
	}
	return count
}

func (w *world) revision(t *testing.T) uint64 {
	var info registry.AnswerInfo
	_, err := w.client.ListNonTerminal(registry.WithAnswerInfo(registry.WithLargeValues(t.Context()), &info), registry.PageRequest{Size: 1})
	check(t, err)
	return info.Revision
}
