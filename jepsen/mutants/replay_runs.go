package mutants

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"

	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// mostHandlers is how many handlers a mutant has to pass in order to survive.
const mostHandlers = 400

// violation matches the line in which the replay property test reports one.
var violation = regexp.MustCompile(`handler \d+, (not )?strict: .*`)

// Replay runs the replay property test with Go workers that have the mutant's edits. It returns the
// first violation, or "" if there was none.
func (m Mutant) Replay(ctx context.Context, options Options) (string, error) {
	overlay, err := variant.Overlay(filepath.Join(options.Dir, m.Name), m.Edits)
	if err != nil {
		return "", err
	}
	output, err := exec.CommandContext(ctx, "go", "test", "-vet=off", "-tags=slow", "-count=1", "-failfast", overlay, module+"sdk/scenarios",
		"-run=^TestReplay$/^go$", "-replay.with="+m.Construct, fmt.Sprint("-replay.handlers=", mostHandlers), fmt.Sprint("-replay.seed=", options.Seed),
	).CombinedOutput()
	if found := violation.Find(output); found != nil || err == nil {
		return string(found), nil
	}
	return "", fmt.Errorf("%s: go test: %w\n%s", m.Name, err, output)
}
