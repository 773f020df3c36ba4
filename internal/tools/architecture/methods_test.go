//go:build slow

package architecture

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"
)

// A type that wires others together attracts every new function, until nothing in its package can
// be understood alone. Such a function belongs to the part whose state it uses.
func TestMethodCount_StaysUnderLimit(t *testing.T) {
	sources := readTree(t, ".go")
	type hub struct {
		dir, name string
		limit     int
	}
	const cli = "internal/app/cli"
	hubs := []hub{{"cluster", "Node", 100}, {cli, "app", 25}, {cli + "/ui", "Terminal", 25}, {cli + "/remote", "Connector", 25}}
	groups, err := fs.Glob(os.DirFS(root), cli+"/*cmd")
	if err != nil || len(groups) == 0 {
		t.Fatalf("the CLI has no command groups: %v", err)
	}
	for _, dir := range groups {
		hubs = append(hubs, hub{dir, "group", 50})
	}
	for _, hub := range hubs {
		var files []string
		for name, content := range sources {
			if path.Dir(name) == hub.dir && !strings.HasSuffix(name, "_test.go") {
				files = append(files, content)
			}
		}
		count := countMethods(t, hub.name, files...)
		t.Logf("%s.%s has %d methods", hub.dir, hub.name, count)
		if count == 0 || count >= hub.limit {
			t.Errorf("%s.%s has %d methods, want some and fewer than %d: move them to parts with their own state", hub.dir, hub.name, count, hub.limit)
		}
	}
}

func TestCountMethods_Disguises(t *testing.T) {
	for source, want := range map[string]int{
		"func (*T) a() {}; func (T) b() {}":                           2,
		"func a(t *T) {}":                                             1,
		"type part struct{ owner *T }; func (part) a() {}":            1,
		"type T struct{ *part }; func (*part) a() {}":                 1,
		"type T struct{ p *part }; func (*part) a() {}":               0,
		"func newT() *T { return nil }; func (*other) a(name int) {}": 0,
	} {
		if got := countMethods(t, "T", "package p; "+source); got != want {
			t.Errorf("%s: %d methods, want %d", source, got, want)
		}
	}
}

// countMethods counts the methods of a type, and the functions that are its methods in all but
// name: those that take it as a parameter, and the methods of the package's structs that hold it or
// that it embeds.
func countMethods(t *testing.T, name string, sources ...string) (count int) {
	t.Helper()
	typeOf := func(field *ast.Field) string { return strings.TrimPrefix(types.ExprString(field.Type), "*") }
	receivers := map[string]bool{name: true}
	var functions []*ast.FuncDecl
	for _, source := range sources {
		file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			switch declaration := node.(type) {
			case *ast.FuncDecl:
				functions = append(functions, declaration)
			case *ast.TypeSpec:
				structure, ok := declaration.Type.(*ast.StructType)
				if !ok {
					continue
				}
				for _, field := range structure.Fields.List {
					if typeOf(field) == name {
						receivers[declaration.Name.Name] = true
					} else if declaration.Name.Name == name && field.Names == nil {
						receivers[typeOf(field)] = true
					}
				}
			}
		}
	}
	for _, function := range functions {
		counts := function.Recv != nil && receivers[typeOf(function.Recv.List[0])]
		for _, parameter := range function.Type.Params.List {
			counts = counts || typeOf(parameter) == name
		}
		if counts {
			count++
		}
	}
	return count
}
