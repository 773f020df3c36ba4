//go:build slow

package architecture

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// listed is a package as go list describes it.
type listed struct {
	ImportPath string
	Dir        string
	GoFiles    []string
	ImportMap  map[string]string
	Standard   bool
}

// imports finds packages that were checked before.
type imports struct {
	known map[string]*types.Package
	names map[string]string
}

func (i imports) Import(path string) (*types.Package, error) {
	if vendored := i.names[path]; vendored != "" {
		path = vendored
	}
	if path == "unsafe" {
		return types.Unsafe, nil
	}
	if p := i.known[path]; p != nil {
		return p, nil
	}
	return nil, errors.New("go list did not name " + path)
}

// TestTheProgramIsForEverySystem checks the types of the program and of the
// packages for users as on other systems. That takes seconds; compiling takes
// minutes.
func TestTheProgramIsForEverySystem(t *testing.T) {
	for _, system := range []string{"darwin", "windows"} {
		t.Run(system, func(t *testing.T) {
			command := exec.Command("go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap,Standard", "./cmd/holdfast", "./work")
			command.Dir = root
			command.Env = append(os.Environ(), "GOOS="+system, "GOARCH=arm64", "CGO_ENABLED=0")
			command.Stderr = os.Stderr
			output, err := command.StdoutPipe()
			if err == nil {
				err = command.Start()
			}
			if err != nil {
				t.Fatal(err)
			}
			known := make(map[string]*types.Package)
			// Each package comes after those that it imports.
			for decoder := json.NewDecoder(output); ; {
				var p listed
				if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
					break
				} else if err != nil {
					t.Fatal(err)
				}
				known[p.ImportPath] = typed(t, p, known)
			}
			if err := command.Wait(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// typed checks a package, and those of others only as far as we use them.
func typed(t *testing.T, p listed, known map[string]*types.Package) *types.Package {
	ours := strings.HasPrefix(p.ImportPath, module)
	files, set := []*ast.File(nil), token.NewFileSet()
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(set, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	config := types.Config{
		Importer: imports{known, p.ImportMap}, Sizes: types.SizesFor("gc", "arm64"), IgnoreFuncBodies: !ours, FakeImportC: true,
		Error: func(err error) {
			if ours {
				t.Error(err)
			}
		},
	}
	checked, _ := config.Check(p.ImportPath, set, files, nil)
	return checked
}
