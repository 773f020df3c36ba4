//go:build slow

package architecture

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// engines has the size of the engine for plain jobs in each SDK, in lines that are neither blank
// nor comments. The engine is frozen: see docs/design/plain-job-engine.md. A commit that raises a
// number says why.
var engines = []struct {
	language string
	patterns []string
	lines    int
}{
	{"Python", []string{"sdk/python/src/holdfast_sdk/_engine"}, 5485},
	{"TypeScript", []string{"sdk/typescript/src/engine"}, 4406},
}

// engineSlack is how far an engine may shrink before its number has to follow, so that no room builds up.
const engineSlack = 50

func TestEngine_DoesNotGrow(t *testing.T) {
	for _, engine := range engines {
		lines := 0
		for _, path := range sourceFiles(t, engine.patterns...) {
			lines += linesOfCode(readSource(t, path))
		}
		if lines > engine.lines {
			t.Errorf("the %s engine has grown from %d to %d lines: it gets no new inference. For another change, raise the number, and say why in the commit",
				engine.language, engine.lines, lines)
		}
		if lines < engine.lines-engineSlack {
			t.Errorf("the %s engine has shrunk from %d to %d lines: lower the number", engine.language, engine.lines, lines)
		}
	}
}

// The listing of package work tells its API from its machinery.
func TestWork_MachineryExportsNothing(t *testing.T) {
	exported := regexp.MustCompile(`(?m)^(func|type|var|const) [A-Z]\w*|^func \(\w+ \*?[A-Z][^)]*\) [A-Z]\w*`)
	for _, path := range sourceFiles(t, "work/attempt_*.go", "work/call_*.go", "work/plain_*.go", "work/worker_*.go", "work/workflow_*.go") {
		for _, declaration := range exported.FindAllString(readSource(t, path), -1) {
			t.Errorf("%s has %q: move it to a file without the prefix", path, declaration)
		}
	}
}

func TestSDKs_HaveTheSameSmallDirectories(t *testing.T) {
	const maxFiles = 25
	count := func(source string) map[string]int {
		files := make(map[string]int)
		for _, path := range sourceFiles(t, source) {
			directory, _ := filepath.Rel(filepath.Join(root, source), filepath.Dir(path))
			files[strings.TrimPrefix(directory, "_")]++
		}
		return files
	}
	python := count("sdk/python/src/holdfast_sdk")
	typeScript := count("sdk/typescript/src")
	for _, files := range []map[string]int{python, typeScript} {
		for directory, n := range files {
			if python[directory] == 0 || typeScript[directory] == 0 {
				t.Errorf("only one SDK has the directory %s", directory)
			}
			if n > maxFiles && directory != "engine" {
				t.Errorf("an SDK has %d files in %s, and may have %d", n, directory, maxFiles)
			}
		}
	}
}

// sourceFiles returns the files that match the patterns, or are in a directory that does, without Go's tests.
func sourceFiles(t *testing.T, patterns ...string) (files []string) {
	t.Helper()
	for _, pattern := range patterns {
		matches, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil || len(matches) == 0 {
			t.Fatalf("no file matches %s (%v)", pattern, err)
		}
		for _, match := range matches {
			err := filepath.WalkDir(match, func(path string, _ fs.DirEntry, err error) error {
				if slices.Contains([]string{".go", ".py", ".ts"}, filepath.Ext(path)) && !strings.HasSuffix(path, "_test.go") {
					files = append(files, path)
				}
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	return files
}

func readSource(t *testing.T, path string) string {
	t.Helper()
	source, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(source)
}

// comment matches docstrings and comments that begin a line, in both languages. Unlike one of
// Python's comments, a private member of TypeScript has no space after its #.
var comment = regexp.MustCompile(`(?ms)^\s*(""".*?"""|/\*.*?\*/|(//|# |#$)[^\n]*)`)

func linesOfCode(source string) (lines int) {
	for line := range strings.Lines(comment.ReplaceAllString(source, "")) {
		if strings.TrimSpace(line) != "" {
			lines++
		}
	}
	return lines
}
