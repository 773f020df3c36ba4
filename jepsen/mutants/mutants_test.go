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
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
)

func TestTheRunOfEveryMutantCanBeMade(t *testing.T) {
	for _, m := range All() {
		t.Run(m.Name, func(t *testing.T) {
			if _, err := workload.ByName(m.Run.Workload); err != nil {
				t.Error(err)
			}
			if _, err := nemesis.ByNames(m.Run.Nemeses); err != nil {
				t.Error(err)
			}
			if m.Run.Each <= 0 || len(m.Run.Broken) == 0 {
				t.Error("a run needs a time, and promises that it breaks")
			}
		})
	}
}

func TestCatalog_NamesAreUnique(t *testing.T) {
	seen := make(map[string]bool)
	for _, m := range append(All(), Rules()...) {
		if seen[m.Name] {
			t.Errorf("two mutants are named %s", m.Name)
		}
		seen[m.Name] = true
	}
}

func TestChoosing(t *testing.T) {
	names := func(chosen []Mutant) (names []string) {
		for _, m := range chosen {
			names = append(names, m.Name)
		}
		return names
	}
	if quick, err := Choose("", true); err != nil || len(quick) != 4 {
		t.Errorf("quick are %v, %v", names(quick), err)
	}
	if all, err := Choose("", false); err != nil || len(all) != len(All()) {
		t.Errorf("all are %v, %v", names(all), err)
	}
	if some, err := Choose("fsync,fence_append", false); err != nil || !slices.Equal(names(some), []string{"fsync", "fence_append"}) {
		t.Errorf("chosen are %v, %v", names(some), err)
	}
	if _, err := Choose("fsync,none", false); err == nil || !strings.Contains(err.Error(), "fence_append") {
		t.Errorf("an unknown mutant: %v", err)
	}
}

// TestEveryMutantCompiles types the edited packages, because to build them all
// takes minutes.
func TestEveryMutantCompiles(t *testing.T) {
	list := exec.Command("go", "list", "-export", "-deps", "-json=ImportPath,Dir,GoFiles,Export", module+"cluster", module+"transport", module+"work/worksql", module+"internal/app/jobapi", module+"internal/app/archive")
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
