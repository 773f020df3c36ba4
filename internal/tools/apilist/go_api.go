package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/format"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"strings"
)

const module = "github.com/holdfast-registry/holdfast"

// goPackage is a package in the output of go list.
type goPackage struct {
	ImportPath, Dir, Export string
	GoFiles                 []string
	// DepOnly is true for a package that is listed only as a dependency.
	DepOnly bool
}

// compiled returns packages and their dependencies, with their export data.
func compiled(patterns ...string) (map[string]goPackage, types.Importer, error) {
	command := exec.Command("go", append([]string{"list", "-export", "-deps", "-json=ImportPath,Dir,Export,GoFiles,DepOnly"}, patterns...)...)
	command.Stderr = os.Stderr
	text, err := command.Output()
	if err != nil {
		return nil, nil, fmt.Errorf("go list: %w", err)
	}
	packages := make(map[string]goPackage)
	for decoder := json.NewDecoder(bytes.NewReader(text)); ; {
		var p goPackage
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, nil, err
		}
		packages[p.ImportPath] = p
	}
	return packages, importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(packages[path].Export)
	}), nil
}

// exportedNames lists the exported names of packages.
func exportedNames(patterns ...string) (lines []string, err error) {
	packages, imports, err := compiled(patterns...)
	if err != nil {
		return nil, err
	}
	for name, found := range packages {
		if found.DepOnly || len(found.GoFiles) == 0 || strings.Contains(name, "/internal/") { // a directory may have only tests
			continue
		}
		p, err := imports.Import(name)
		if err != nil {
			return nil, err
		}
		lines = append(lines, namesOf(p, strings.TrimPrefix(name, module+"/"))...)
	}
	return lines, nil
}

// namesOf lists the exported names of a package.
func namesOf(p *types.Package, short string) (lines []string) {
	n := namer{in: p}
	for _, name := range p.Scope().Names() {
		object := p.Scope().Lookup(name)
		if !object.Exported() {
			continue
		}
		switch object := object.(type) {
		case *types.Const:
			n.add("const %s %s = %s", name, n.text(object.Type()), object.Val().ExactString())
		case *types.Var:
			n.add("var %s %s", name, n.text(object.Type()))
		case *types.Func:
			n.add("func %s%s", name, n.signature(object.Type()))
		case *types.TypeName:
			n.addType(object)
		}
	}
	for i, line := range n.lines {
		n.lines[i] = short + ": " + line
	}
	return n.lines
}

type namer struct {
	in    *types.Package
	lines []string
}

func (n *namer) add(format string, args ...any) {
	n.lines = append(n.lines, fmt.Sprintf(format, args...))
}

func (n *namer) addType(object *types.TypeName) {
	name := object.Name()
	if object.IsAlias() {
		n.add("type %s = %s", name, n.text(types.Unalias(object.Type())))
		return
	}
	named := object.Type().(*types.Named)
	title := name + typeParameters(n, named.TypeParams())
	switch under := named.Underlying().(type) {
	case *types.Struct:
		n.add("type %s struct", title)
		if types.Comparable(named) {
			n.add("type %s can be compared", name)
		}
		n.addFields(name, under)
	case *types.Interface:
		n.addInterface(title, under)
		return
	default:
		n.add("type %s %s", title, n.text(under))
	}
	// This includes methods promoted from embedded types.
	values, pointers := types.NewMethodSet(named), types.NewMethodSet(types.NewPointer(named))
	for method := range pointers.Methods() {
		if !method.Obj().Exported() {
			continue
		}
		receiver := name
		if values.Lookup(n.in, method.Obj().Name()) == nil {
			receiver = "*" + name
		}
		n.add("func (%s) %s%s", receiver, method.Obj().Name(), n.signature(method.Type()))
	}
}

func (n *namer) addFields(name string, of *types.Struct) {
	for field := range of.Fields() {
		if inner, ok := field.Type().Underlying().(*types.Struct); ok && field.Embedded() && !field.Exported() {
			n.addFields(name, inner)
		}
		if field.Exported() {
			n.add("type %s struct, %s %s", name, field.Name(), n.text(field.Type()))
		}
	}
}

// addInterface lists an interface's methods both as features for callers and as requirements on
// implementers. An interface with unexported methods has no outside implementers.
func (n *namer) addInterface(title string, of *types.Interface) {
	if !of.IsMethodSet() {
		n.add("type %s %s", title, n.text(of))
		return
	}
	n.add("type %s interface", title)
	foreign := true
	for method := range of.Methods() {
		foreign = foreign && method.Exported()
	}
	for method := range of.Methods() {
		if method.Exported() {
			n.add("type %s interface, %s%s", title, method.Name(), n.signature(method.Type()))
			if foreign {
				n.add("type %s interface%s%s", title, needs, method.Name())
			}
		}
	}
}

func (n *namer) signature(t types.Type) string {
	s := t.(*types.Signature)
	plain := types.NewSignatureType(nil, nil, nil, s.Params(), s.Results(), s.Variadic())
	return typeParameters(n, s.TypeParams()) + strings.TrimPrefix(n.text(plain), "func")
}

func typeParameters(n *namer, list *types.TypeParamList) string {
	var names []string
	for p := range list.TypeParams() {
		names = append(names, p.Obj().Name()+" "+n.text(p.Constraint()))
	}
	if names == nil {
		return ""
	}
	return "[" + strings.Join(names, ", ") + "]"
}

// text formats a type without parameter names, which may change.
func (n *namer) text(t types.Type) string {
	text := types.TypeString(t, func(p *types.Package) string {
		if p == n.in {
			return ""
		}
		return p.Name()
	})
	// The standard library's json.RawMessage is an alias, and users know it by that name.
	text = strings.ReplaceAll(text, "jsontext.Value", "json.RawMessage")
	// The compiler names the results of a function that returns from a loop over an iterator.
	parsed, err := parser.ParseExpr(strings.ReplaceAll(text, "#rv", "rv"))
	if err != nil {
		return text
	}
	ast.Inspect(parsed, func(node ast.Node) bool {
		if f, ok := node.(*ast.FuncType); ok {
			for _, list := range []*ast.FieldList{f.Params, f.Results} {
				for i := 0; list != nil && i < len(list.List); i++ {
					list.List[i].Names = nil
				}
			}
		}
		return true
	})
	var out strings.Builder
	if err := format.Node(&out, token.NewFileSet(), parsed); err != nil {
		return text
	}
	return strings.Join(strings.Fields(out.String()), " ")
}
