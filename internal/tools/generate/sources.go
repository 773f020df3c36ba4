package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
)

// sources holds the handwritten declarations of a package.
type sources struct {
	structs    map[string][]field
	interfaces map[string][]method
	// others are the types of all other type declarations.
	others map[string]string
	// declared has functions and variables by name, and methods as "Type.Name".
	declared map[string]bool
	// words maps each enum to the variable that holds its values' names.
	words map[string]string
	// used has all names that functions mention.
	used map[string]bool
}

type field struct {
	name, typ string
	tag       reflect.StructTag
	embedded  bool
	// required is true if the comment in the .proto file begins with "required", or with "always"
	// in a response.
	required bool
}

type method struct {
	name             string
	doc              string
	arguments, types []string
	results, returns []string
	// of is the interface that declares it.
	of string
}

func readSources(folder string) (*sources, error) {
	s := &sources{
		structs: make(map[string][]field), interfaces: make(map[string][]method), others: make(map[string]string),
		declared: make(map[string]bool), used: make(map[string]bool), words: make(map[string]string),
	}
	entries, err := os.ReadDir(folder)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), ".go") || strings.HasSuffix(entry.Name(), "_test.go") || entry.Name() == fileName {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(folder, entry.Name()), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, declaration := range file.Decls {
			s.add(declaration)
		}
	}
	return s, nil
}

var conversionCall = regexp.MustCompile(`\bwire\.(\w+(?:To|From)PB)\b`)

// calledConversions returns the conversions of package wire that any Go file below root mentions.
func calledConversions(root string) (map[string]bool, error) {
	called := make(map[string]bool)
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != root && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "node_modules"):
			return filepath.SkipDir
		case entry.IsDir() || filepath.Ext(path) != ".go":
			return nil
		}
		text, err := os.ReadFile(path)
		for _, match := range conversionCall.FindAllSubmatch(text, -1) {
			called[string(match[1])] = true
		}
		return err
	})
	return called, err
}

func (s *sources) add(declaration ast.Decl) {
	if function, ok := declaration.(*ast.FuncDecl); ok {
		name := function.Name.Name
		if function.Recv != nil {
			name = strings.TrimPrefix(types.ExprString(function.Recv.List[0].Type), "*") + "." + name
		}
		s.declared[name] = true
		ast.Inspect(function.Body, func(node ast.Node) bool {
			if name, ok := node.(*ast.Ident); ok {
				s.used[name.Name] = true
			}
			return true
		})
		return
	}
	for _, spec := range declaration.(*ast.GenDecl).Specs {
		switch spec := spec.(type) {
		case *ast.ValueSpec:
			for _, name := range spec.Names {
				s.declared[name.Name] = true
			}
			for i, value := range spec.Values {
				if rest, ok := strings.CutPrefix(types.ExprString(value), "words["); ok {
					s.words[rest[:strings.IndexByte(rest, ']')]] = spec.Names[i].Name
				}
			}
		case *ast.TypeSpec:
			switch described := spec.Type.(type) {
			case *ast.StructType:
				s.structs[spec.Name.Name] = fieldsOf(described)
			case *ast.InterfaceType:
				s.interfaces[spec.Name.Name] = methodsOf(spec.Name.Name, described)
			default:
				s.others[spec.Name.Name] = types.ExprString(spec.Type)
			}
		}
	}
}

func fieldsOf(described *ast.StructType) (fields []field) {
	for _, group := range described.Fields.List {
		one := field{typ: types.ExprString(group.Type), required: strings.HasPrefix(group.Comment.Text(), "required") || strings.HasPrefix(group.Comment.Text(), "always")}
		if group.Tag != nil {
			one.tag = reflect.StructTag(strings.Trim(group.Tag.Value, "`"))
		}
		if len(group.Names) == 0 {
			one.name, one.embedded = one.typ, true
			fields = append(fields, one)
		}
		for _, name := range group.Names {
			one.name = name.Name
			fields = append(fields, one)
		}
	}
	return fields
}

// methodsOf returns the methods, and embedded interfaces as methods without a doc.
func methodsOf(name string, described *ast.InterfaceType) (methods []method) {
	for _, group := range described.Methods.List {
		signature, ok := group.Type.(*ast.FuncType)
		if !ok {
			methods = append(methods, method{of: types.ExprString(group.Type)})
			continue
		}
		m := method{name: group.Names[0].Name, doc: strings.TrimSpace(group.Doc.Text()), of: name}
		m.arguments, m.types = parameters(signature.Params)
		m.results, m.returns = parameters(signature.Results)
		methods = append(methods, m)
	}
	return methods
}

func parameters(list *ast.FieldList) (names, typed []string) {
	if list == nil {
		return nil, nil
	}
	for _, group := range list.List {
		for _, name := range append(group.Names, &ast.Ident{})[:max(1, len(group.Names))] {
			names, typed = append(names, name.Name), append(typed, types.ExprString(group.Type))
		}
	}
	return names, typed
}

// isWord reports whether a type is an enum.
func (s *sources) isWord(typ string) bool { return s.others[typ] == "uint8" }

// comparable reports whether values of a struct can be compared with ==.
func (s *sources) comparable(typ string) bool {
	for _, f := range s.structs[typ] {
		if f.typ == "JSON" || strings.HasPrefix(f.typ, "[]") || s.structs[f.typ] != nil && !s.comparable(f.typ) {
			return false
		}
	}
	return true
}
