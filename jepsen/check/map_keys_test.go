//go:build slow

package check

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The simulation runs the checkers on a runtime whose maps hold only about 7,000 pointer keys, and
// a run of 12 hours records 50,000 operations.
func TestCheckers_NoMapHasOperationPointersAsKeys(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("found no source files: %v", err)
	}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(source), "map[*history.Op]") {
			t.Errorf("%s has a map whose keys are pointers to operations: use Op.Index", file)
		}
	}
}
