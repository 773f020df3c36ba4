//go:build unix && slow

package examples_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// TestExamplesSayThatTheyCallDev checks the warning about the default addresses. It links the
// examples with the address of a test node instead of those of `holdfast dev`.
func TestExamplesSayThatTheyCallDev(t *testing.T) {
	t.Parallel()
	dir, addr := t.TempDir(), nodetest.Start(t, 1, nil).Addrs()[0]
	if output, code := run(t, "go", "build", "-ldflags=-X github.com/holdfast-registry/holdfast/client.devAddrs="+addr, "-o", dir, "./email", "./agent"); code != 0 {
		t.Fatal(output)
	}
	for _, example := range []string{"email", "agent"} {
		for variable, warnings := range map[string]int{"": 1, addr: 0} {
			var stderr bytes.Buffer
			command := exec.CommandContext(t.Context(), filepath.Join(dir, example))
			command.Env, command.Stderr = append(os.Environ(), "HOLDFAST_ADDRS="+variable), &stderr
			stdout, err := command.Output()
			if err != nil || bytes.Contains(stdout, []byte("HOLDFAST_ADDRS")) || strings.Count(stderr.String(), "WARN HOLDFAST_ADDRS is not set") != warnings {
				t.Errorf("%s with HOLDFAST_ADDRS=%s: %v\n%s\nOn stderr:\n%s", example, variable, err, stdout, &stderr)
			}
		}
	}
}
