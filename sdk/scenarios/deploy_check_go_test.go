//go:build unix && slow

package scenarios

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/embedded"
	"github.com/holdfast-registry/holdfast/internal/app/deploycheck"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

var checkedJobCount = flag.Int("check.jobs", 300, "the number of jobs in TestDeployCheck_ManyJobs")

// markingTx is a transaction whose statements have an effect.
type markingTx struct {
	worksql.Tx
	mark func(string)
}

func (tx markingTx) ExecContext(context.Context, string, ...any) (sql.Result, error) {
	tx.mark("outbox")
	return nil, nil
}

// serveEmbedded is a deployed worker that creates a file in dir for whatever it does.
func serveEmbedded(dir string) error {
	mark := func(what string) { _ = os.WriteFile(filepath.Join(dir, what), nil, 0o600) }
	ctx := work.ContextWithHooks(context.Background(), work.Hooks{Attempt: func(ctx context.Context, _ *work.Run) (context.Context, func(work.Outcome, string, error)) {
		mark("hook")
		return ctx, nil
	}})
	n, err := embedded.Start(ctx, embedded.Config{DataDir: filepath.Join(dir, "node")})
	if err != nil {
		return err
	}
	if _, err := work.Submit(ctx, n.Client(), "other", nil); !errors.Is(err, registry.ErrPermissionDenied) {
		return fmt.Errorf("the submit at startup was not rejected: %v", err)
	}
	w := work.NewWorker(n.Client(), work.WithObserver(func(work.Settled) { mark("observer") }))
	work.HandleWith(w, "embedded", func(ctx context.Context, run *work.Run, _ program) (any, error) {
		defer mark("deferred")
		_, _ = worksql.Submit(ctx, markingTx{mark: mark}, "other", nil)
		_ = worksql.Signal(ctx, markingTx{mark: mark}, "other", "go", nil)
		if run.ID() == "retyped" {
			return work.Do(ctx, run, "a", func(context.Context) (int, error) { return 0, nil })
		}
		_, err := worksql.Do(ctx, run, "a", new(sql.DB), func(context.Context, *sql.Tx) (string, error) { return "", nil })
		if err == nil {
			mark("after the last call")
		}
		return nil, err
	}, work.Checkable())
	return errors.Join(n.Ready(ctx), w.Run(ctx), n.Close())
}

func TestDeployCheck_GoWorkerWithEmbeddedNode(t *testing.T) {
	t.Parallel()
	w, dir := newWorldOf(t, 1), t.TempDir()
	old := w.start(t, "go", "embedded")
	for _, id := range []string{"unchanged", "retyped"} {
		j := &job{world: w, t: t, id: id}
		_, err := work.Submit(t.Context(), w.client, "embedded", ops(step("a"), op{Op: "fail", Code: "bug", Final: new(false)}), work.ID(id), work.Backoff(time.Hour, 0))
		check(t, err)
		j.await("the attempt has failed", func(r *registry.ProcessRecord) bool { return r.Runs.Failures > 0 })
	}
	old.kill()
	report, code := w.runCheck(t, []string{"--kind=embedded", "--", os.Args[0]}, []string{"SCENARIO_EMBEDDED=" + dir})
	if report.Counts[deploycheck.OK] != 1 || !strings.HasPrefix(findingOf(report, "retyped").Message, "step_changed") || code != 8 {
		t.Errorf("got %+v and the exit code %d", report, code)
	}
	marks, err := os.ReadDir(dir)
	check(t, err)
	if len(marks) != 1 || marks[0].Name() != "deferred" {
		t.Errorf("the worker has left %v, want only the mark of its deferred call", marks)
	}
}

func TestDeployCheck_ManyJobs(t *testing.T) {
	t.Parallel()
	w := newWorldOf(t, 1)
	count := *checkedJobCount
	// A job with turns stays in its language, so each language checks a kind of its own.
	for _, language := range languageNames() {
		var jobs []*job
		for range count {
			jobs = append(jobs, w.submit(t, language, deploying([]op{step("a"), signalWait("go")}, step("a2")), nil))
		}
		old := w.start(t, language, language)
		for _, j := range jobs {
			j.awaitSuspension()
		}
		old.kill()
		began := time.Now()
		report, code := w.checkDeploy(t, language, language, []string{"SCENARIO_CHECKABLE=1", "SCENARIO_DEPLOYED="})
		t.Logf("%s: %d jobs in %v", language, report.Jobs, time.Since(began))
		if report.Counts[deploycheck.OK] != count || code != 0 {
			t.Errorf("%s: got %v and the exit code %d for unchanged code", language, report.Counts, code)
		}
	}
	report, code := w.checkDeploy(t, "go", "go", []string{"SCENARIO_CHECKABLE=1"}, "--max-findings=5")
	if found, rest := report.Counts[deploycheck.Diverges], report.Counts[deploycheck.Unchecked]; found < 5 || rest == 0 || found+rest != count || code != 8 {
		t.Errorf("got %v and the exit code %d, want the check to stop early", report.Counts, code)
	}
}

// A worker that misses the variable, and has a node's address in its code, is rejected by that node.
func TestDeployCheck_WorkerThatIgnoresIt(t *testing.T) {
	t.Parallel()
	w := newWorldOf(t, 1)
	j := w.submit(t, "real", ops(step("a")), nil)
	command := []string{"env", "HOLDFAST_CHECK=", "HOLDFAST_ADDRS=" + w.cluster.Addrs()[0], os.Args[0]}
	settings := []string{"SCENARIO_KIND=real", "SCENARIO_URL=" + w.url, "SCENARIO_LEASE_MS=30000"}
	report, code := w.runCheck(t, append([]string{"--kind=real", "--start-timeout=2s", "--"}, command...), settings)
	record := j.record()
	if findingOf(report, "").Verdict != deploycheck.Unchecked || code != 9 || record.Runs.Attempts > 0 {
		t.Errorf("got %+v and the exit code %d; %s", report, code, j.describe())
	}
	j.had(map[string]int{})
}
