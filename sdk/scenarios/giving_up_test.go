//go:build unix && slow

package scenarios

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// totalTimeout leaves a running worker ample time to begin a job's first step.
const totalTimeout = 3 * time.Second

func TestJobsThatGiveUp(t *testing.T) {
	t.Parallel()
	w := newWorldOf(t, 1)
	for _, language := range languageNames() {
		t.Run(language, func(t *testing.T) {
			// No renewal is due during the test, so none tells the worker of a timeout.
			patient := w.start(t, language, language, "SCENARIO_LEASE_MS=600000")
			renewing := w.start(t, language, language+"-renewing", "SCENARIO_LEASE_MS=6000")
			w.submit(t, language, ops(), nil).completes("[]")
			w.submit(t, language+"-renewing", ops(), nil).completes("[]")

			tests := make(map[string]func(*testing.T))
			for name, scenario := range givingUpScenarios {
				tests[name] = func(t *testing.T) { scenario(t, w.submitter(t, language)) }
			}
			tests["a rejected renewal cancels the step"] = func(t *testing.T) {
				j := w.submit(t, language+"-renewing", ops(step("slow")), scripts{"slow": newGate().then(returns("1"))}, work.Timeout(totalTimeout))
				j.ends(registry.StateFailed, registry.FailureTimeout)
			}
			concurrently(t, len(tests), tests)

			for _, p := range []*worker{patient, renewing} {
				p.shutDown(t)
				if log := p.output.String(); !strings.Contains(log, "timed out") || strings.Contains(log, "lease lost") {
					t.Errorf("the log does not blame the timeout:\n%s", log)
				}
			}
		})
	}
}

var givingUpScenarios = map[string]func(*testing.T, submitter){
	"no step begins after the timeout, and a running one finishes": func(t *testing.T, submit submitter) {
		first, slow := newGate(), newGate()
		branches := parallel([]op{step("first"), step("second")}, []op{step("slow")})
		j := submit(ops(branches), scripts{"first": first.then(returns("1")), "slow": slow.then(returns("2"))}, work.Timeout(totalTimeout))
		j.awaitTimeout()
		close(first.opened)
		j.awaitEntry(journal.KindResult, "0/first")
		close(slow.opened)
		j.ends(registry.StateFailed, registry.FailureTimeout)
		j.awaitEntry(journal.KindResult, "1/slow")
		j.had(map[string]int{"first": 1, "slow": 1})
	},
	"an at-most-once job times out too, and its step with a limit does not begin": func(t *testing.T, submit submitter) {
		g := newGate()
		j := submit(ops(step("first"), limited("api", step("second"))), scripts{"first": g.then(returns("1"))}, work.Timeout(totalTimeout), work.Once())
		j.awaitTimeout()
		close(g.opened)
		j.ends(registry.StateFailed, registry.FailureTimeout)
		j.had(map[string]int{"first": 1})
	},
	"a late result counts": func(t *testing.T, submit submitter) {
		g := newGate()
		j := submit(ops(step("last")), scripts{"last": g.then(returns("1"))}, work.Timeout(totalTimeout))
		j.awaitTimeout()
		close(g.opened)
		j.completes("[1]")
	},
	"an operator extends the timeout": func(t *testing.T, submit submitter) {
		g := newGate()
		j := submit(ops(step("first"), step("second")), scripts{"first": g.then(returns("1"))}, work.Timeout(totalTimeout))
		policy := j.awaitTimeout().Policy
		policy.TotalMs = day
		_, err := j.client.UpdateProcess(t.Context(), j.id, registry.ProcessUpdate{Policy: &policy})
		check(t, err)
		close(g.opened)
		if runs := j.completes(`[1, "second"]`).Runs; runs.Attempts != 1 {
			t.Errorf("the job took %+v", runs)
		}
	},
	"a final failure warns of unread signals":  failsWithSignals(true),
	"the last attempt warns of unread signals": failsWithSignals(false),
}

func failsWithSignals(final bool) func(*testing.T, submitter) {
	return func(t *testing.T, submit submitter) {
		j := submit(ops(signalWait("read"), op{Op: "fail", Code: "broken", Final: &final}), nil, work.Attempts(2))
		j.signal("late", true)
		j.signal("read", true)
		want := []string{`the job failed with unread signals, which no other job gets: ["late"]`}
		if got := j.ends(registry.StateFailed, "broken").Runs.Warnings; !slices.Equal(got, want) {
			t.Errorf("the warnings are %q, want %q", got, want)
		}
	}
}

func (j *job) awaitTimeout() registry.ProcessRecord {
	j.t.Helper()
	return j.await("the job has timed out", func(*registry.ProcessRecord) bool {
		status, err := j.client.CheckFence(j.t.Context(), j.id, 1)
		return err == nil && status.TimedOut
	})
}

func (j *job) awaitEntry(kind journal.Kind, path journal.Path) {
	j.t.Helper()
	nodetest.Eventually(j.t, "the entry is recorded", func() error {
		for _, event := range j.events() {
			if entry := journal.Parse(&event); entry != nil && entry.Kind == kind && entry.Path == path {
				return nil
			}
		}
		return unmet{j, "it is not"}
	})
}
