package cli

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/demo"
)

// startDemo starts the demo with its own temporary directory.
func startDemo(t *testing.T, args ...string) (command *exec.Cmd, temporary string) {
	t.Helper()
	temporary = t.TempDir()
	command = exec.Command(binary, append([]string{"demo"}, args...)...)
	command.Env = append(os.Environ(), "TMPDIR="+temporary)
	return command, temporary
}

func nothingLeft(t *testing.T, temporary string) {
	t.Helper()
	if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
		t.Errorf("left in the temporary directory: %v, %v", left, err)
	}
}

func TestTheDemoFailsIfACheckFails(t *testing.T) {
	var stdout bytes.Buffer
	a := &app{stdout: &stdout, output: outputText}
	err := a.showDemoReport(demo.Report{Checks: []demo.Check{{Promise: "one", Held: true}, {Promise: "two", Broken: "it was lost"}}})
	if err == nil || !strings.Contains(stdout.String(), "  PASS  one\n  FAIL  two: it was lost\n") {
		t.Errorf("%v\n%s", err, stdout.String())
	}
}
