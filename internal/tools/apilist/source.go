package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
)

// source is the syntax trees of some packages of this module, for lists that only the code can
// provide.
type source struct {
	files []*ast.File
	info  types.Info
}

// load reads the package in a folder, or with the suffix /... those below it too.
func load(folder string) (*source, error) {
	packages, imports, err := compiled("./" + folder)
	if err != nil {
		return nil, err
	}
	s := &source{info: types.Info{Types: make(map[ast.Expr]types.TypeAndValue), Uses: make(map[*ast.Ident]types.Object), Defs: make(map[*ast.Ident]types.Object)}}
	set := token.NewFileSet()
	for _, p := range packages {
		if p.DepOnly {
			continue
		}
		first := len(s.files)
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(set, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				return nil, err
			}
			s.files = append(s.files, file)
		}
		config := types.Config{Importer: imports}
		if _, err := config.Check(p.ImportPath, set, s.files[first:], &s.info); err != nil {
			return nil, err
		}
	}
	return s, nil
}
