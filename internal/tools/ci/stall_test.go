//go:build linux && slow

package ci

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// stalledTest pauses one child, and waits until another, in its own session, has been resumed twice.
const stalledTest = `
import os, signal, subprocess, sys

paused = subprocess.Popen(["sleep", "600"])
paused.send_signal(signal.SIGSTOP)
await_pauses = """
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCONT])
signal.sigwait([signal.SIGCONT])
signal.sigwait([signal.SIGCONT])
"""
subprocess.run([sys.executable, "-c", await_pauses], start_new_session=True, check=True, timeout=120)
_, status = os.waitpid(paused.pid, os.WUNTRACED | os.WCONTINUED)
print("still paused:", os.WIFSTOPPED(status))
paused.kill()
sys.exit(3)
`

func TestStall_PausesChildrenAndKeepsATestsOwnPause(t *testing.T) {
	python := prereqtest.Binary(t, "python3")
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	script := filepath.Join(checkout, ".ci/stall.py")
	command := exec.CommandContext(ctx, python, script, "--seed=7", "--every=0.3", python, "-c", stalledTest)
	command.WaitDelay = time.Second
	output, err := command.CombinedOutput()
	if command.ProcessState.ExitCode() != 3 {
		t.Errorf("got the error %v, want the command's exit code", err)
	}
	for _, want := range []string{"--seed 7", "still paused: True"} {
		if !strings.Contains(string(output), want) {
			t.Errorf("the output lacks %q:\n%s", want, output)
		}
	}
}
