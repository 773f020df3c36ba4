package mutants

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// mostHandlers is how many handlers a mutant has to pass in order to survive.
const mostHandlers = 400

// Replay runs the replay property test with Go workers that have the mutant's edits. It returns the
// first violation with the mutant's symptom, or "" if there was none.
func (m Mutant) Replay(ctx context.Context, options Options) (string, error) {
	if m.Construct == "" {
		return "", fmt.Errorf("mutant %s has no run of the replay property test", m.Name)
	}
	overlay, err := variant.Overlay(filepath.Join(options.Dir, m.Name), m.Edits)
	if err != nil {
		return "", err
	}
	command := exec.CommandContext(ctx, "go", "test", "-vet=off", "-tags=slow", "-count=1", overlay, module+"sdk/scenarios",
		"-run=^TestReplay$/^go$", "-replay.details=0", "-replay.with="+m.Construct, "-replay.until="+m.Symptom,
		fmt.Sprint("-replay.handlers=", mostHandlers), fmt.Sprint("-replay.seed=", options.Seed))
	output, err := command.CombinedOutput()
	violations := violationLine.FindAllString(string(output), -1)
	if err != nil && len(violations) == 0 {
		return "", fmt.Errorf("%s: go test: %w\n%s", m.Name, err, output)
	}
	for _, violation := range violations {
		if strings.Contains(violation, m.Symptom) {
			return violation, nil
		}
	}
	return "", nil
}

var violationLine = regexp.MustCompile(`handler \d+, (not )?strict: .*`)
