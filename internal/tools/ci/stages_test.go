//go:build linux && slow

package ci

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// fake stands for every binary that the scripts start. If its command line matches the pattern
// FAIL, it exits with the next of the codes in EXITS, and once these are used up, with 0.
const fake = `#!/usr/bin/env bash
line="${0##*/} $*" status=0
if [[ $line == $FAIL ]]; then
	echo >>"$HOME/calls"
	codes=(- $EXITS)
	status=${codes[$(wc -l <"$HOME/calls")]:-0}
fi
case $line in
"go build -o "*/jepsen*) cp "$0" "$3" ;;
"git rev-parse "*) echo "$HOME/.git" ;;
"go list -tags=slow -f "*) printf 'same [a.go]\ndiffers [a.go slow_test.go]\n' ;;
"go list -f "*) printf 'same [a.go]\ndiffers [a.go]\n' ;;
"npm install --prefix "*) mkdir -p "$3/node_modules/.bin" && cp "$0" "$3/node_modules/.bin/buf" ;;
"go test "*)
	command -v postgres >/dev/null || echo "hidden: postgres"
	echo "strict=$HOLDFAST_TEST_STRICT"
	case $status in
	0) printf 'ok  \tpkg\t1s\n' ;;
	66) printf 'WARNING: DATA RACE\n--- FAIL: TestOne (1s)\nFAIL\nFAIL\tpkg\t1s\nFAIL\n' ;;
	*) printf -- '--- FAIL: TestOne (1s)\nFAIL\nFAIL\tpkg\t1s\nFAIL\n' ;;
	esac ;;
"micromamba "*) echo "$line" ;;
"id -u") echo "${USER_ID:-0}" ;;
"jepsen mutants"*) echo "caught one, run ${SEEDS:-1}, workload log" ;;
esac
exit "$status"
`

const checkout = "../../.."

func TestStages(t *testing.T) {
	const goTest, injection = "FAIL=go test *", "FAIL=jepsen run *"
	for name, test := range map[string]struct {
		stage  string
		env    []string
		absent string // a binary that is not installed
		fails  bool
		prints string // in the output or in a log
	}{
		"is strict":                 {stage: "go-roles", prints: "strict=1"},
		"hides optional programs":   {stage: "go-test", prints: "hidden: postgres\nstrict=\n"},
		"flaky test":                {stage: "go-test", env: []string{goTest, "EXITS=1"}, fails: true, prints: "FLAKY: go test -count=1 -timeout=50m -run='^(TestOne)$' pkg\n"},
		"failing test":              {stage: "go-test", env: []string{goTest, "EXITS=1 1"}, fails: true, prints: "FAILED AGAIN: go test"},
		"data race":                 {stage: "go-test", env: []string{goTest, "EXITS=66"}, fails: true, prints: "go-test: FAILED"},
		"unknown race with raft":    {stage: "race-new-addresses", env: []string{goTest, "EXITS=66"}, fails: true, prints: "DATA RACE"},
		"linter fails":              {stage: "go-vet", env: []string{"FAIL=go vet *", "EXITS=1"}, fails: true, prints: "FAILED: go-vet\n"},
		"vets the rest":             {stage: "go-vet-rest"},
		"fails to vet without slow": {stage: "go-vet-rest", env: []string{"FAIL=go vet differs", "EXITS=1"}, fails: true},
		"benchmarks fail to vet":    {stage: "go-vet-rest", env: []string{"FAIL=go vet -C bench *", "EXITS=1"}, fails: true},
		"protos break a release":    {stage: "protos", env: []string{"FAIL=buf breaking *", "EXITS=1"}, fails: true, prints: "breaks released clients"},
		"every injection exists":    {stage: "faults"},
		"injection finds a bug":     {stage: "faults.short", env: []string{injection, "EXITS=1"}, fails: true, prints: "faults.short: FAILED"},
		"injection has no verdict":  {stage: "faults.short", env: []string{injection, "EXITS=2"}, fails: true, prints: "FLAKY: jepsen run"},
		"injection never has one":   {stage: "faults.short", env: []string{injection, "EXITS=2 2"}, fails: true, prints: "FAILED AGAIN: jepsen run"},
		"mutant needs two seeds":    {stage: "mutants", env: []string{"SEEDS=2"}, prints: "SEVERAL SEEDS: jepsen mutants: caught one, run 2"},
		"mutant survives":           {stage: "mutants", env: []string{"FAIL=jepsen mutants*", "EXITS=1"}, fails: true, prints: "mutants: FAILED"},
		"installs Node.js":          {stage: "interpreters", absent: "node", prints: "conda-forge nodejs=26"},
		"installation fails":        {stage: "chromium", absent: "chromium", env: []string{"FAIL=apt-get install*", "EXITS=1 1 1 1"}, fails: true, prints: "retrying"},
		"no root to install":        {stage: "chromium", absent: "chromium", env: []string{"USER_ID=1000"}, fails: true, prints: "missing: chromium"},
		"installs promtool":         {stage: "generated", absent: "promtool", prints: "installing prometheus"},
		"no SeaweedFS":              {stage: "servers", absent: "weed", prints: "conda-forge seaweedfs"},
		"interpreter is rejected":   {stage: "interpreters", absent: "node", env: []string{"FAIL=micromamba *", "EXITS=1 1 1 1"}, fails: true, prints: "retrying"},
		"replaces an old Python":    {stage: "interpreters", env: []string{"FAIL=python3 -c *", "EXITS=1"}, prints: "conda-forge python=3.15 pip\n"},
		"axe-core is rejected":      {stage: "console-npm", env: []string{"FAIL=npm ci *", "EXITS=1 1 1 1"}, fails: true, prints: "retrying"},
		"no oauth2-proxy":           {stage: "oauth2-proxy", prints: "conda-forge oauth2-proxy=7.15"},
		"no micromamba":             {stage: "helm", absent: "micromamba", fails: true, prints: "missing: micromamba, or kubernetes-helm"},
		"given program":             {stage: "helm", absent: "micromamba", env: []string{"HELM=/mine"}},
		"not strict":                {stage: "helm", absent: "micromamba", env: []string{"HOLDFAST_TEST_STRICT="}},
	} {
		t.Run(name, func(t *testing.T) {
			output, err := run(t, ".ci/run", test.absent, []string{test.stage}, test.env)
			if (err != nil) != test.fails {
				t.Errorf("got the error %v, want a failure: %t", err, test.fails)
			}
			if !strings.Contains(output, test.prints) {
				t.Errorf("the output lacks %q", test.prints)
			}
		})
	}
}

// A function without a row, or a row with a misspelled run, would be a check that never runs.
func TestStages_MatchTheTable(t *testing.T) {
	validRun := regexp.MustCompile(`^(setup,|(static|shared|idle|paired|alone),(gate|full|release|nightly\.[a-z]+))$`)
	rows := regexp.MustCompile(`(?m)^\$\(call stage, (\w+), +([^,]*), +[^,]*, +(.*)\)$`)
	workflow := readAll(t, checkout, ".github/workflows/ci.yml")
	var declared, defined []string
	for _, row := range rows.FindAllStringSubmatch(readAll(t, checkout, ".ci/stages.mk"), -1) {
		phase, run, names := row[1], row[2], row[3]
		for name := range strings.FieldsSeq(names) {
			function, _, _ := strings.Cut(name, ".")
			declared = append(declared, function)
		}
		if !validRun.MatchString(phase + "," + run) {
			t.Errorf("unknown phase or run: %s", row[0])
		}
		if run != "" && !strings.Contains(workflow, `"`+run+`"`) {
			t.Errorf("the workflow has no job for the run %s", run)
		}
	}
	functions := regexp.MustCompile(`(?m)^stage-(\S+)\(\)`)
	for _, function := range functions.FindAllStringSubmatch(readAll(t, checkout, ".ci/stages/*.sh"), -1) {
		defined = append(defined, function[1])
	}
	slices.Sort(declared)
	slices.Sort(defined)
	declared = slices.Compact(declared)
	if len(declared) == 0 || !slices.Equal(declared, defined) {
		t.Errorf("the table has the stages\n%q\nbut the functions are\n%q", declared, defined)
	}
}

func TestDeployChecksFailWithoutTheirTools(t *testing.T) {
	for script, lack := range map[string][]string{
		"deploy/check":          {"FAIL=@(python3|go|systemd-analyze) *", "EXITS=1 1 1 1 1 1"},
		"deploy/check-packages": {"USER_ID=1000"},
		"deploy/check-systemd":  {"USER_ID=1000"},
	} {
		t.Run(filepath.Base(script), func(t *testing.T) {
			if _, err := run(t, script, "", nil, lack); err != nil {
				t.Errorf("it does not skip by default: %v", err)
			}
			if _, err := run(t, script, "", nil, append(lack, "HOLDFAST_TEST_STRICT=1")); err == nil {
				t.Error("it skips despite HOLDFAST_TEST_STRICT")
			}
		})
	}
}

// run runs a script in a tree in which the programs under test are fakes. It returns the script's
// output, followed by the logs of the stages.
func run(t *testing.T, script, absent string, args, env []string) (string, error) {
	t.Helper()
	dir := t.TempDir()
	bin := filepath.Join(dir, "bin")
	for _, name := range strings.Fields("go git xargs diff id sleep apt-get chromium python3 node npm promtool prometheus postgres pgbouncer ip systemd-analyze weed micromamba") {
		if name != absent {
			write(t, filepath.Join(bin, name), fake)
		}
	}
	for _, name := range strings.Fields("bash env awk cat chmod cp dirname echo flock grep ln make mkdir mktemp nice nproc rm sed sort tail tee timeout touch wc") {
		must(t, os.Symlink(prereqtest.Binary(t, name), filepath.Join(bin, name)))
	}
	for _, name := range []string{"internal/app/console/package.json", "internal/app/console/package-lock.json"} {
		write(t, filepath.Join(dir, name), fake)
	}
	must(t, os.CopyFS(filepath.Join(dir, ".ci"), os.DirFS(filepath.Join(checkout, ".ci"))))
	copyFromCheckout(t, dir, script, "CHANGELOG.md")
	command := exec.Command(filepath.Join(dir, script), args...)
	command.Env = append([]string{"PATH=" + bin, "HOME=" + dir, "TMPDIR=" + dir}, env...)
	output, err := command.CombinedOutput()
	t.Logf("%s printed:\n%s", script, output)
	return string(output) + readAll(t, dir, ".git/ci/*.log"), err
}

// readAll concatenates the files in dir that match a pattern.
func readAll(t *testing.T, dir, pattern string) string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, pattern))
	must(t, err)
	var all strings.Builder
	for _, path := range paths {
		text, err := os.ReadFile(path)
		must(t, err)
		all.Write(text)
	}
	return all.String()
}

func copyFromCheckout(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		text, err := os.ReadFile(filepath.Join(checkout, name))
		must(t, err)
		write(t, filepath.Join(dir, name), string(text))
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(t, os.WriteFile(path, []byte(text), 0o700))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
