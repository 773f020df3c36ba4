//go:build slow

package console_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// In a cycle, the order in which a browser evaluates the scripts depends on which one it loads first.
func TestScripts_HaveNoImportCycle(t *testing.T) {
	importOf := regexp.MustCompile(`(?m)(?:from |^import )['"]\./([\w-]+\.js)['"]`)
	checked := make(map[string]bool)
	var visit func(chain []string, script string)
	visit = func(chain []string, script string) {
		if slices.Contains(chain, script) {
			t.Fatalf("import cycle: %s -> %s", strings.Join(chain, " -> "), script)
		}
		if checked[script] {
			return
		}
		source, err := os.ReadFile(filepath.Join("ui", script))
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range importOf.FindAllSubmatch(source, -1) {
			visit(append(chain, script), string(match[1]))
		}
		checked[script] = true
	}
	visit(nil, "main.js")

	if scripts, _ := filepath.Glob("ui/*.js"); len(checked) != len(scripts) {
		t.Errorf("main.js leads to %d scripts of %d", len(checked), len(scripts))
	}
}
