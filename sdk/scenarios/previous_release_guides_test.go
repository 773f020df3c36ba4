//go:build unix && slow

package scenarios

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
)

// difference is a change that the previous release's examples need to work with today's code.
type difference struct {
	// suite is a key of exampleSuites.
	suite string
	// step quotes the upgrade step in CHANGELOG.md that tells users to make the change.
	step string
	// files are paths in the release, and replace has the new text for each old text in all of them.
	files   []string
	replace map[string]string
}

// expectedDifferences is empty at the start of each release's development.
var expectedDifferences = []difference{
	{
		suite: "python/guides",
		step:  "the loser of a race",
		files: []string{"examples/guides/python/test_workflow_mistakes.py"},
		replace: map[string]string{
			`[(leaves_a_loser, "second"), (selects, "first")]`: `[(selects, "first")]`,
		},
	},
	{
		suite: "typescript/guides",
		step:  "the loser of a race",
		files: []string{"examples/guides/typescript/workflow-mistakes.test.ts"},
		replace: map[string]string{
			`assert.equal(await laterReply(wrong), "second");`: `await assert.rejects(resultOf(wrong), { code: "invalid_step" });`,
		},
	},
	{
		suite: "typescript/guides",
		step:  "`@opentelemetry/sdk-trace`",
		files: []string{"examples/guides/typescript/observability.test.ts"},
		replace: map[string]string{
			"@opentelemetry/sdk-trace-base": "@opentelemetry/sdk-trace",
			"BasicTracerProvider":           "TracerProvider",
			"SimpleSpanProcessor(exporter)": "SimpleSpanProcessor({ exporter })",
		},
	},
	{
		suite:   "go/guides",
		step:    "`job continue --force`",
		files:   []string{"examples/guides/repairs_test.go"},
		replace: map[string]string{`{Rerun: rerun}`: `{Rerun: rerun, Force: true}`},
	},
	{
		suite:   "python/guides",
		step:    "`job continue --force`",
		files:   []string{"examples/guides/python/test_repairs.py"},
		replace: map[string]string{`"files/*/read"]`: `"files/*/read"], force=True`},
	},
	{
		suite:   "python/guides",
		step:    "`job continue --force`",
		files:   []string{"examples/guides/python/test_workflows.py"},
		replace: map[string]string{`it, as with --rerun`: `it: .* --rerun`},
	},
	{
		suite:   "typescript/guides",
		step:    "`job continue --force`",
		files:   []string{"examples/guides/typescript/repairs.test.ts"},
		replace: map[string]string{`"files/*/read"]`: `"files/*/read"], force: true`},
	},
}

// exampleSuites has shell scripts that run in a checkout of the previous release without its SDKs.
// $today is the root of today's source.
var exampleSuites = map[string]string{
	// Under another module path, the examples import today's packages instead of those beside them.
	"go/guides": `
		go mod edit -module github.com/holdfast-registry/holdfast/previous
		go work init . "$today"
		go build ./examples/...
		go test -count=1 ./examples/guides`,
	"python/guides": `
		"$SCENARIO_PYTHON" -m pytest -q -p no:cacheprovider examples/guides/python
		"$SCENARIO_PYTHON" -m pytest -q -p no:cacheprovider --timeout 120 examples/python/support_agent`,
	// The compiled examples import the package that contains them.
	"typescript/guides": `
		mkdir -p sdk/typescript
		cd sdk/typescript
		cp "$SCENARIO_TYPESCRIPT/package.json" .
		ln -s "$SCENARIO_TYPESCRIPT/dist" "$SCENARIO_TYPESCRIPT/node_modules" .
		node_modules/.bin/esbuild ../../examples/typescript/*.ts --format=esm --outdir=build/examples
		node "$SCENARIO_TYPESCRIPT/scripts/guides.js"`,
	"go/tutorial":         `python3 examples/tutorial/follow.py go "$today"`,
	"python/tutorial":     `"$SCENARIO_PYTHON" examples/tutorial/follow.py python "$SCENARIO_TYPESCRIPT/../.."`,
	"typescript/tutorial": `python3 examples/tutorial/follow.py typescript "$SCENARIO_TYPESCRIPT/../.."`,
}

// TestPreviousRelease_Guides runs the previous release's guide examples and tutorial against today's
// node, Go packages and SDKs. They must pass with all expected differences, and fail without any one.
func TestPreviousRelease_Guides(t *testing.T) {
	prereqtest.Binary(t, "python3")
	steps := upgradeSteps(t)
	for _, d := range expectedDifferences {
		if exampleSuites[d.suite] == "" {
			t.Errorf("there is no suite %q", d.suite)
		}
		if d.step == "" || !strings.Contains(steps, d.step) {
			t.Errorf("CHANGELOG.md has no upgrade step %q since %s", d.step, release.Newest().Version)
		}
	}
	for suite, script := range exampleSuites {
		if language, _, _ := strings.Cut(suite, "/"); languages()[language] == nil {
			continue
		}
		t.Run(suite, func(t *testing.T) {
			t.Parallel()
			differences := slices.DeleteFunc(slices.Clone(expectedDifferences), func(d difference) bool { return d.suite != suite })
			if err := runExamples(t, script, differences); err != nil {
				t.Fatalf("restore the old behavior, or add an upgrade step and an expected difference: %v", err)
			}
			for i, d := range differences {
				if runExamples(t, script, slices.Concat(differences[:i], differences[i+1:])) == nil {
					t.Errorf("the examples pass without the difference %+v, so delete it", d)
				}
			}
		})
	}
}

// upgradeSteps returns the section "To upgrade" of the changes since the previous release.
func upgradeSteps(t *testing.T) string {
	changelog, err := os.ReadFile("../../CHANGELOG.md")
	check(t, err)
	changes, _, _ := strings.Cut(string(changelog), "\n## "+release.Newest().Version+" ")
	_, steps, _ := strings.Cut(changes, "\n### To upgrade\n")
	steps, _, _ = strings.Cut(steps, "\n#")
	return steps
}

func runExamples(t *testing.T, script string, differences []difference) error {
	root := releasetest.Checkout(t, release.Newest())
	check(t, os.RemoveAll(filepath.Join(root, "sdk")))
	for _, d := range differences {
		d.apply(t, root)
	}
	binary := holdfastBinary(t)
	bin := t.TempDir()
	check(t, os.Symlink(binary, filepath.Join(bin, "holdfast")))
	command := exec.CommandContext(t.Context(), "sh", "-ec", script)
	command.Dir = root
	command.Env = append(command.Environ(), "today="+todaysSource(t).root, "HOLDFAST_BIN="+binary, "PATH="+bin+":"+os.Getenv("PATH"))
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, output)
	}
	return nil
}

func (d difference) apply(t *testing.T, root string) {
	for _, name := range d.files {
		file := filepath.Join(root, name)
		text, err := os.ReadFile(file)
		check(t, err)
		for old, replacement := range d.replace {
			if !bytes.Contains(text, []byte(old)) {
				t.Fatalf("%s of %s does not contain %q", name, release.Newest().Version, old)
			}
			text = bytes.ReplaceAll(text, []byte(old), []byte(replacement))
		}
		check(t, os.WriteFile(file, text, 0o600))
	}
}
