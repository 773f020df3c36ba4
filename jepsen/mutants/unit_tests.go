package mutants

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

const module = "github.com/holdfast-registry/holdfast/"

// fastTests maps an edited package to the packages whose tests run against its mutants.
var fastTests = map[string][]string{
	"fsm":       {"fsm", "decide", "internal/testkit/model", "registry/memory"},
	"decide":    {"decide", "registry/memory", "work", "work/integration"},
	"cluster":   {"cluster"},
	"transport": {"transport"},
	"client":    {"client", "client/integration", "work", "work/integration"},
	"work":      {"work", "work/integration"},

	"cluster/internal/raftfix": {"cluster", "cluster/internal/raftfix"},

	"internal/core/jobs":     {"internal/core/jobs", "work", "work/integration"},
	"internal/core/journal":  {"internal/core/journal", "work", "work/integration"},
	"internal/core/outbox":   {"internal/core/outbox", "work/worksql", "work/worksql/integration"},
	"work/internal/leasing":  {"work", "work/integration"},
	"work/internal/workflow": {"work/internal/workflow", "work", "work/integration"},
	"work/worksql":           {"work/worksql", "work/worksql/integration"},
}

// TestDir returns the directory of the test that CaughtBy names.
func (m Mutant) TestDir() string {
	if path.Dir(m.Edits[0].File) == "fsm" {
		return "fsm"
	}
	return "work"
}

// Test runs the Go tests in and near the edited package against the mutant. It returns those that
// failed or did not finish, as directory.TestName. A panic aborts the remaining tests of its
// package.
func (m Mutant) Test(ctx context.Context, dir string) (red []string, err error) {
	overlay, err := variant.Overlay(filepath.Join(dir, m.Name), m.Edits)
	if err != nil {
		return nil, err
	}
	arguments := []string{"test", "-json", "-vet=off", "-tags=slow", "-timeout=5m", overlay}
	packages := fastTests[path.Dir(m.Edits[0].File)]
	var testFlags []string
	switch {
	case m.CaughtBy != "" && m.TestDir() == "fsm":
		arguments, packages = append(arguments, "-run=^"+m.CaughtBy+"$"), []string{m.TestDir()}
		testFlags = []string{"-rapid.checks=1000", "-rapid.shrinktime=1ms", "-rapid.nofailfile"}
	case m.CaughtBy != "":
		arguments, packages = append(arguments, "-timeout=30s", "-run=^"+m.CaughtBy+"$"), []string{m.TestDir()}
	}
	for _, name := range packages {
		arguments = append(arguments, module+name)
	}
	var output, stderr bytes.Buffer
	command := exec.CommandContext(ctx, "go", append(arguments, testFlags...)...)
	command.Stdout, command.Stderr = &output, &stderr
	failed := command.Run()
	if red, err = unfinished(&output); err != nil {
		return nil, fmt.Errorf("%s: %w", m.Name, err)
	}
	if failed != nil && len(red) == 0 {
		return nil, fmt.Errorf("%s: go test: %w\n%s", m.Name, failed, stderr.String())
	}
	return red, ctx.Err()
}

// unfinished parses the output of go test -json and returns the tests that did not pass. A build
// failure is an error.
func unfinished(output io.Reader) ([]string, error) {
	red := make(map[string]bool)
	var compiler strings.Builder
	for decoder := json.NewDecoder(output); decoder.More(); {
		var event struct{ Action, Package, Test, Output string }
		if err := decoder.Decode(&event); err != nil {
			return nil, err
		}
		name := strings.TrimPrefix(event.Package, module) + "." + event.Test
		switch {
		case event.Action == "build-output":
			compiler.WriteString(event.Output)
		case event.Test == "" || strings.Contains(event.Test, "/"):
		case event.Action == "run":
			red[name] = true
		case event.Action == "pass" || event.Action == "skip":
			delete(red, name)
		}
	}
	if compiler.Len() > 0 {
		return nil, errors.New(compiler.String())
	}
	return slices.Sorted(maps.Keys(red)), nil
}
