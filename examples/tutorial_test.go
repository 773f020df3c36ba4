//go:build unix && slow

package examples_test

import (
	"os/exec"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// TestTutorial follows docs/tutorial.md in Go. sdk/check follows it in Python and TypeScript.
func TestTutorial(t *testing.T) {
	t.Parallel()
	python := prereqtest.Binary(t, "python3")
	if output, err := exec.Command(python, "tutorial/follow.py", "go", "..").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, output)
	}
}
