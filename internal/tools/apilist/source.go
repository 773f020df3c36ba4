package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"path/filepath"
)

// source is a package of this module with its syntax trees, for lists that only the code can
// provide.
type source struct {
	files []*ast.File
	types *types.Package
	info  types.Info
}

func load(folder string) (*source, error) {
	packages, imports, err := compiled("./" + folder)
	if err != nil {
		return nil, err
	}
	p, set := packages[path.Join(module, folder)], token.NewFileSet()
	s := &source{info: types.Info{Types: make(map[ast.Expr]types.TypeAndValue), Uses: make(map[*ast.Ident]types.Object), Defs: make(map[*ast.Ident]types.Object)}}
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(set, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		s.files = append(s.files, file)
	}
	config := types.Config{Importer: imports}
	s.types, err = config.Check(p.ImportPath, set, s.files, &s.info)
	return s, err
}
