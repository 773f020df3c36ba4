//go:build linux

package cli

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// shellWorker is a worker run whose kind is the name of its test. It runs a script in a directory
// of its own, which also has its stderr in the file "log".
type shellWorker struct {
	*site
	process   *exec.Cmd
	kind, dir string
	exited    chan struct{}
}

func (s *site) shellWorker(t *testing.T, script string, flags ...string) *shellWorker {
	s = s.at(t)
	return s.startInDirectory(t, s.command(append(append([]string{"worker", "run", t.Name()}, flags...), "--", "bash", "-c", script)...))
}

// startInDirectory starts any command as it would a worker.
func (s *site) startInDirectory(t *testing.T, process *exec.Cmd) *shellWorker {
	w := &shellWorker{site: s, process: process, kind: t.Name(), dir: t.TempDir(), exited: make(chan struct{})}
	log, err := os.Create(filepath.Join(w.dir, "log"))
	w.check(err)
	defer log.Close()
	w.process.Dir, w.process.Stderr = w.dir, log
	w.check(localcluster.Spawn(w.process))
	go func() { _ = w.process.Wait(); close(w.exited) }()
	t.Cleanup(func() {
		<-w.exited
		if t.Failed() {
			text, _ := os.ReadFile(log.Name())
			t.Logf("the worker's stderr:\n%s", text)
		}
	})
	return w
}

func (w *shellWorker) submit(args ...string) string {
	w.t.Helper()
	return decode[submitted](w.t, w.must(append([]string{"job", "submit", w.kind}, args...)...)).ID
}

// result submits a job, and returns its outcome and the exit code of the wait.
func (w *shellWorker) result(args ...string) (submitted, int) {
	w.t.Helper()
	got := w.run(append([]string{"job", "submit", w.kind, "--wait", "--timeout", nodetest.Patience.String()}, args...)...)
	if got.stdout == "" {
		w.t.Fatalf("%+v", got)
	}
	return decode[submitted](w.t, got.stdout), got.code
}

// awaitText waits until a file in the worker's directory contains text, and returns its content.
func (w *shellWorker) awaitText(name, text string) (content string) {
	w.t.Helper()
	nodetest.Eventually(w.t, name+" has "+text, func() error {
		raw, err := os.ReadFile(filepath.Join(w.dir, name))
		if content = string(raw); err == nil && !strings.Contains(content, text) {
			err = errors.New(content)
		}
		return err
	})
	return content
}

// awaitKilled waits for the exit of the process whose PID the script has written.
func (w *shellWorker) awaitKilled() {
	w.t.Helper()
	pid := strings.TrimSpace(w.awaitText("pid", "\n"))
	nodetest.Eventually(w.t, "the process is killed", func() error {
		if stat, err := os.ReadFile("/proc/" + pid + "/stat"); err == nil && !strings.Contains(string(stat), ") Z ") {
			return errors.New(string(stat))
		}
		return nil
	})
}

// stubborn is a script whose child notes a SIGTERM, after its parent has died of it, and keeps running.
const stubborn = `sh -c 'trap "sleep 0.05; echo TERM > signal" TERM; echo $$ > pid; while :; do sleep 0.02; done' & wait`

func TestWorkerRun(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	const maxGrace = 9 * time.Second
	s := newSite(t, 1)
	run := func(name string, test func(t *testing.T)) {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t) })
	}

	run("input, environment and retry", func(t *testing.T) {
		w := s.shellWorker(t, `read -r input; echo "$HOLDFAST_FENCING_TOKEN" >> tokens; [ "$HOLDFAST_ATTEMPT" = 2 ] && echo "[$input, \"$HOLDFAST_JOB_ID\"]"`)
		job, code := w.result("{\"n\":\n18446744073709551617}", "--id", "retried", "--backoff-first", "1ms")
		if code != cmdline.ExitOK || string(job.Result) != `[{"n":18446744073709551617},"retried"]` {
			t.Errorf("exit code %d, %+v", code, job)
		}
		var first, second uint64
		if _, err := fmt.Sscan(w.awaitText("tokens", ""), &first, &second); err != nil || second <= first {
			t.Errorf("fencing tokens %d and %d: %v", first, second, err)
		}
	})
	run("failures", func(t *testing.T) {
		w := s.shellWorker(t, `echo "$HOLDFAST_ATTEMPT" >> attempts; seq 2000 >&2; echo "the cause" >&2; exit $(cat)`)
		for status, want := range map[string]string{"3": work.FailureHandler, "65": "command_rejected"} {
			job, code := w.result(status, "--max-failures", "2", "--backoff-first", "1ms")
			if code != cmdline.ExitFailed || job.Error.Code != want || !strings.HasPrefix(job.Error.Message, "exit status "+status+": …") || !strings.HasSuffix(job.Error.Message, "2000\nthe cause") {
				t.Errorf("exit code %d, %+v", code, job.Error)
			}
		}
		if attempts := strings.Fields(w.awaitText("attempts", "")); len(attempts) != 3 {
			t.Errorf("attempts %v", attempts)
		}
		w.awaitText("log", "\n1\n2\n3\n")
	})
	run("large input that is not read, and endless output", func(t *testing.T) {
		slowtest.Mark(t)
		w := s.shellWorker(t, `[ "$HOLDFAST_JOB_ID" != endless ] || yes`)
		if job, _ := w.result("@" + writeConfig(t, `"`+strings.Repeat("x", 500_000)+`"`)); string(job.Result) != "null" {
			t.Errorf("%+v", job)
		}
		if job, code := w.result("--id", "endless"); code != cmdline.ExitFailed || job.Error.Code != work.FailureOutput {
			t.Errorf("exit code %d, %+v", code, job.Error)
		}
	})
	run("many jobs at once", func(t *testing.T) {
		// No command finishes until three have started.
		w := s.shellWorker(t, `read n; touch job$n; until [ -e job1 -a -e job2 -a -e job3 ]; do sleep 0.01; done; echo $n; [ $n != 2 ] || exit 65`, "--concurrency", "3")
		file := writeConfig(t, `{"id":"m1","input":1}`+"\n"+`{"id":"m2","input":2}`+"\n"+`{"id":"m3","input":3}`)
		got := w.run("job", "submit", w.kind, "--jobs", file, "--wait", "--output", "text", "--timeout", nodetest.Patience.String())
		if got.code != cmdline.ExitFailed || got.stdout != "m1  completed  1\nm2  failed  command_rejected: exit status 65\nm3  completed  3\n" {
			t.Errorf("%+v", got)
		}
	})
	run("background processes may finish the output", func(t *testing.T) {
		w := s.shellWorker(t, `(sleep 0.1; echo late) &`)
		if job, _ := w.result(); string(job.Result) != `"late"` {
			t.Errorf("%+v", job)
		}
	})
	run("a background process that is killed fails the job", func(t *testing.T) {
		slowtest.Mark(t)
		w := s.shellWorker(t, `echo run >> runs; echo half; setsid sleep 600 & echo $! > pid`)
		if job, code := w.result(); code != cmdline.ExitFailed || job.Error.Code != "output_refused" || !strings.Contains(job.Error.Message, "wait for them") {
			t.Errorf("exit code %d, %+v", code, job)
		}
		w.awaitKilled()
		if runs := w.awaitText("runs", "run"); runs != "run\n" {
			t.Errorf("the command was repeated: %q", runs)
		}
	})
	run("a cancel begins with SIGTERM", func(t *testing.T) {
		w := s.shellWorker(t, stubborn, "--grace", maxGrace.String())
		id := w.submit()
		w.awaitText("pid", "\n")
		w.must("job", "cancel", id)
		w.awaitText("signal", "TERM")
	})
	run("a cancel kills after the grace period", func(t *testing.T) {
		w := s.shellWorker(t, stubborn, "--grace", "10ms")
		id := w.submit()
		w.awaitText("pid", "\n")
		w.must("job", "cancel", id)
		w.awaitKilled()
		if _, code := w.result("--id", id); code != cmdline.ExitCancelled {
			t.Errorf("exit code %d", code)
		}
	})
	run("a timeout counts even if the command then exits with 0", func(t *testing.T) {
		w := s.shellWorker(t, `trap 'exit 0' TERM; sleep 600 & wait`, "--ttl", "1h")
		if job, code := w.result("--attempt-timeout", "300ms", "--max-failures", "1"); code != cmdline.ExitFailed || job.Error.Code != registry.FailureAttemptTimeout {
			t.Errorf("exit code %d, %+v", code, job.Error)
		}
	})
	drain := func(t *testing.T, script, timeout string, want registry.ProcessState) {
		w := s.shellWorker(t, script, "--drain-timeout", timeout, "--grace", "10ms")
		id := w.submit()
		w.awaitText("pid", "\n")
		w.check(w.process.Process.Signal(syscall.SIGTERM))
		w.awaitKilled()
		<-w.exited
		if !w.process.ProcessState.Success() {
			t.Error(w.process.ProcessState)
		}
		if job, err := work.Status(t.Context(), s.client, id); err != nil || job.State != want || job.Runs.Failures > 0 {
			t.Errorf("%+v, %v", job, err)
		}
		if lease, err := s.client.GetProcessLease(t.Context(), id); err != nil || lease != nil {
			t.Errorf("the lease is %+v, %v", lease, err)
		}
	}
	run("a drain lets a command finish", func(t *testing.T) {
		drain(t, `echo $$ > pid; until grep -q draining log; do sleep 0.01; done`, "1m", registry.StateCompleted)
	})
	run("a drain releases a job after its timeout", func(t *testing.T) {
		drain(t, stubborn, "10ms", registry.StateRunning)
	})
	run("a killed worker", func(t *testing.T) {
		w := s.shellWorker(t, stubborn)
		w.submit()
		w.awaitText("pid", "\n")
		w.check(w.process.Process.Kill())
		w.awaitKilled()
	})
	run("a lost lease cuts the grace period short", func(t *testing.T) {
		slowtest.Mark(t)
		s := newSite(t, 1)
		w := s.shellWorker(t, stubborn, "--ttl", "1s", "--grace", maxGrace.String())
		w.submit()
		w.awaitText("pid", "\n")
		s.check(s.cluster.Node(0).Kill())
		began := time.Now()
		w.awaitKilled()
		if time.Since(began) > maxGrace/2 {
			t.Errorf("the command ran for %v without a cluster", time.Since(began))
		}
	})
}
