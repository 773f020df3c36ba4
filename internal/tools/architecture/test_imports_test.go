//go:build slow

package architecture

import (
	"go/parser"
	"go/token"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
)

// importsByPackage has the imports of each package, under the names that the rules use.
type importsByPackage map[string][]string

// readImports parses the files itself, because `go list` would leave out those with build tags.
func readImports(t *testing.T, sources map[string]string) (ofCode, ofTests importsByPackage) {
	t.Helper()
	ofCode, ofTests = make(importsByPackage), make(importsByPackage)
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		file, err := parser.ParseFile(token.NewFileSet(), name, sources[name], parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		imports, directory := ofCode, "/"+path.Dir(name)
		if strings.HasSuffix(name, "_test.go") {
			imports = ofTests
		}
		for _, spec := range file.Imports {
			imports[directory] = append(imports[directory], shortName(strings.Trim(spec.Path.Value, `"`)))
		}
	}
	return ofCode, ofTests
}

// reachable returns the given packages and all that they import, directly or not.
func (imports importsByPackage) reachable(from ...string) []string {
	found := slices.Clone(from)
	for i := 0; i < len(found); i++ {
		for _, imported := range imports[found[i]] {
			if !slices.Contains(found, imported) {
				found = append(found, imported)
			}
		}
	}
	return found
}

// serverImportsOfTests returns the imports that lead from the tests of a user's dependencies to the server.
func serverImportsOfTests(ofCode, ofTests importsByPackage) []string {
	isForUsers := within("/client", "/work", "/registry")
	isServer := within("/cluster", "/internal/app", "github.com/hashicorp/raft", "github.com/hashicorp/raft-boltdb",
		"github.com/hashicorp/go-metrics", "github.com/armon/go-metrics")
	var roots, found []string
	for name := range ofCode {
		if isForUsers(name) {
			roots = append(roots, name)
		}
	}
	for _, name := range ofCode.reachable(roots...) {
		for _, imported := range ofTests[name] {
			if slices.ContainsFunc(ofCode.reachable(imported), isServer) {
				found = append(found, "a test of "+name[1:]+" imports "+strings.TrimPrefix(imported, "/"))
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// In a user's module, `go mod tidy` loads the tests of all imported packages, whatever their build
// tags. The server's pinned Raft would then conflict with newer HashiCorp modules.
func TestLibraryTestsDoNotImportTheServer(t *testing.T) {
	for _, found := range serverImportsOfTests(readImports(t, readTree(t, ".go"))) {
		t.Errorf("%s, and so the server: move it to a directory that has only tests, such as work/integration", found)
	}

	importing := func(name string) string { return "package p\nimport _ \"" + module + name + "\"\n" }
	got := serverImportsOfTests(readImports(t, map[string]string{
		"work/work.go":                       importing("/internal/core/jobs"),
		"work/integration/node_test.go":      importing("/internal/testkit/nodetest"),
		"internal/core/jobs/slow_test.go":    "//go:build slow\n\n" + importing("/internal/testkit/nodetest"),
		"internal/testkit/nodetest/start.go": importing("/cluster"),
	}))
	if want := []string{"a test of internal/core/jobs imports internal/testkit/nodetest"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
