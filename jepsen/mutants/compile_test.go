//go:build slow

package mutants

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// TestEveryMutantCompiles types the edited packages, because to build them all
// takes minutes.
func TestEveryMutantCompiles(t *testing.T) {
	list := exec.Command("go", "list", "-export", "-deps", "-json=ImportPath,Dir,GoFiles,Export", module+"cluster", module+"transport", module+"work")
	output, err := list.Output()
	if err != nil {
		t.Fatalf("%v: %v", list, err)
	}
	type built struct {
		ImportPath, Dir, Export string
		GoFiles                 []string
	}
	packages := make(map[string]built)
	for decoder := json.NewDecoder(bytes.NewReader(output)); decoder.More(); {
		var p built
		if err := decoder.Decode(&p); err != nil {
			t.Fatal(err)
		}
		packages[p.ImportPath] = p
	}
	files := token.NewFileSet()
	imports := importer.ForCompiler(files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(packages[path].Export) })
	check := func(name, folder string, edits []variant.Edit) {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if _, err := variant.Overlay(dir, edits); err != nil {
				t.Fatal(err)
			}
			var parsed []*ast.File
			for _, name := range packages[module+folder].GoFiles {
				source := filepath.Join(dir, folder, name)
				if _, err := os.Stat(source); err != nil {
					source = filepath.Join(packages[module+folder].Dir, name)
				}
				file, err := parser.ParseFile(files, source, nil, parser.SkipObjectResolution)
				if err != nil {
					t.Fatal(err)
				}
				parsed = append(parsed, file)
			}
			if _, err := (&types.Config{Importer: imports}).Check(folder, files, parsed, nil); err != nil {
				t.Error(err)
			}
		})
	}
	for _, m := range append(All(), Rules()...) {
		check(m.Name, path.Dir(m.Edits[0].File), m.Edits)
	}
}
