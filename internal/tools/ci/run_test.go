//go:build linux && slow

package ci

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

const smallTable = `
include .ci/rules.mk
$(call stage, setup,  ,            ,     tool)
$(call stage, shared, gate,        tool, part.1)
$(call stage, static, gate,        ,     lint)
$(call stage, idle,   nightly.one, ,     old)
$(call stage, alone,  ,            ,     hang)
$(call stage, alone,  full,        tool, part.2)
$(call stage, alone,  gate,        ,     last)
`

// Each of these stages records that it ran, and the one named in STAGE also runs the command DO.
const smallStages = `
record() {
	echo "$name" >>ran
	if [ "$name" = "${STAGE:-}" ]; then eval "$DO"; fi
}
stage-tool() { record; provide TOOL 'a path'; }
stage-lint() { record; }
stage-old() { record; }
stage-hang() { sleep 600; }
stage-part() { record; [ "$TOOL:$name" = "a path:part.$1" ]; }
stage-last() { record; printf 'ok  \tpkg\t1s\n'; }
`

// An invocation is one call of .ci/run, and what must come of it.
type invocation struct {
	args   string
	env    []string
	code   int
	ran    string
	prints string // a regular expression
}

func TestRun(t *testing.T) {
	const gate, full = "lint tool part.1 last", "lint tool part.1 part.2 last"
	failing := func(stage string) []string { return []string{"STAGE=" + stage, "DO=echo the cause; false; true"} }
	flaky := []string{"STAGE=last", `DO=echo "FLAKY: TestOne" >>"$CI_REPEATS"`}
	for name, invocations := range map[string][]invocation{
		"ends as go test does":  {{ran: gate, prints: `\nlast +passed +\d+ s\n\nok  \tpkg\t1s\n$`}},
		"one stage":             {{args: "part.2", ran: "tool part.2"}},
		"all parts of a stage":  {{args: "part", ran: "tool part.1 part.2"}},
		"failure in idle time":  {{args: "nightly", env: failing("old"), code: 1, ran: "old"}},
		"unknown name":          {{args: "lint fast", code: 2, prints: "no run or stage named fast"}},
		"unknown flag":          {{args: "--fast", code: 2, prints: "usage:"}},
		"list":                  {{args: "--list nightly.one", prints: `NEEDS\nold +idle +nightly.one +\n$`}},
		"flags of another make": {{env: []string{"MAKEFLAGS=n"}, ran: gate}},
		"hang": {
			{args: "hang", env: []string{"CI_STAGE_LIMIT=0.1"}, code: 1, prints: `hang +TIMEOUT`},
		},
		"a failure hides no later stage": {
			{args: "full", env: failing("lint"), code: 1, ran: full, prints: `(?s)the cause.*\nFAILED: lint\n.*--resume full\n$`},
			{args: "--resume full", ran: "lint", prints: `last +passed +\d+ s  in an earlier run`},
			{args: "--resume full"},
			{args: "full", ran: full},
		},
		"a failed setup leaves no earlier pass": {
			{args: "full", ran: full},
			{args: "full", env: failing("tool"), code: 1, ran: "lint tool last", prints: `part.2 +NOT RUN`},
			{args: "--resume full", ran: "tool part.1 part.2"},
		},
		"a run that may skip tests does not count": {
			{env: []string{"HOLDFAST_TEST_STRICT="}, ran: gate},
			{args: "--resume", env: []string{"HOLDFAST_TEST_STRICT=1"}, ran: gate},
		},
		"only the gate tolerates a repeat": {
			{env: flaky, ran: gate, prints: `last +FLAKY +\d+ s\n +FLAKY: TestOne`},
			{args: "--resume full", env: flaky, code: 1, ran: "tool part.2 last"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := smallRepository(t)
			for _, want := range invocations {
				want.check(t, dir)
			}
		})
	}
}

func TestRun_Interrupted(t *testing.T) {
	dir := smallRepository(t)
	must(t, syscall.Mkfifo(filepath.Join(dir, "pid"), 0o600))
	first := exec.Command(filepath.Join(dir, ".ci/run"))
	first.Env = append(os.Environ(), "STAGE=part.1", "DO=echo $$ >pid; exec sleep 600")
	must(t, first.Start())
	stage, err := strconv.Atoi(strings.TrimSpace(readAll(t, dir, "pid")))
	must(t, err)
	invocation{code: 2, prints: "another run"}.check(t, dir)

	must(t, first.Process.Signal(syscall.SIGTERM))
	if err := first.Wait(); err == nil {
		t.Error("the interrupted run has passed")
	}
	if err := syscall.Kill(stage, 0); err == nil {
		t.Error("its stage is still running")
	}
	invocation{args: "--resume", ran: "tool part.1 last"}.check(t, dir)
}

func (want invocation) check(t *testing.T, dir string) {
	t.Helper()
	write(t, filepath.Join(dir, "ran"), "")
	command := exec.Command(filepath.Join(dir, ".ci/run"), strings.Fields(want.args)...)
	command.Env = append(os.Environ(), want.env...)
	output, err := command.CombinedOutput()
	t.Logf(".ci/run %s printed:\n%s", want.args, output)
	if command.ProcessState.ExitCode() != want.code {
		t.Errorf("got the error %v, want the exit code %d", err, want.code)
	}
	if ran := strings.Join(strings.Fields(readAll(t, dir, "ran")), " "); ran != want.ran {
		t.Errorf("these stages ran: %q, want %q", ran, want.ran)
	}
	if !regexp.MustCompile(want.prints).Match(output) {
		t.Errorf("the output does not match %s", want.prints)
	}
}

// smallRepository returns a git repository with the real runner and the stages of smallTable.
func smallRepository(t *testing.T) string {
	t.Helper()
	prereqtest.Binary(t, "bash")
	prereqtest.Binary(t, "make")
	git := prereqtest.Binary(t, "git")
	dir := t.TempDir()
	copyFromCheckout(t, dir, ".ci/run", ".ci/stage", ".ci/rules.mk", ".ci/stages/setup.sh")
	write(t, filepath.Join(dir, ".ci/stages.mk"), smallTable)
	write(t, filepath.Join(dir, ".ci/stages/small.sh"), smallStages)
	must(t, exec.Command(git, "init", dir).Run())
	commit := exec.Command(git, "-c", "user.name=test", "-c", "user.email=test@localhost",
		"commit", "--allow-empty", "--no-gpg-sign", "--no-verify", "--message=empty")
	commit.Dir = dir
	must(t, commit.Run())
	return dir
}
