package main

import (
	"go/ast"
	"go/constant"
	"go/types"
	"reflect"
	"strings"
)

// addPrinted lists what each command prints with --output json. It relies on two conventions: a
// command's constructor calls those of its subcommands, and all output goes through methods whose
// names start with Emit, and whose first argument is the value.
func (s *source) addPrinted(shapes *shapes) {
	// The key is a name, because a function has another object in each package that imports it.
	functions := make(map[string]*ast.FuncDecl)
	for _, file := range s.files {
		for _, declared := range file.Decls {
			if function, ok := declared.(*ast.FuncDecl); ok && function.Body != nil && file.Name.Name != "ui" {
				functions[fullName(s.info.Defs[function.Name])] = function
			}
		}
	}
	var add func(function *ast.FuncDecl, command string, seen map[*ast.FuncDecl]bool)
	add = func(function *ast.FuncDecl, command string, seen map[*ast.FuncDecl]bool) {
		if seen[function] {
			return
		}
		seen[function] = true
		if name := s.commandOf(function); name != "" {
			command, seen = strings.TrimSpace(command+" "+name), map[*ast.FuncDecl]bool{function: true}
		}
		ast.Inspect(function.Body, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.Ident:
				if used := functions[fullName(s.info.Uses[node])]; used != nil {
					add(used, command, seen)
				}
			case *ast.CallExpr:
				if called, ok := node.Fun.(*ast.SelectorExpr); ok && strings.HasPrefix(called.Sel.Name, "Emit") {
					shapes.add(command+" prints", s.info.Types[node.Args[0]].Type)
				}
			}
			return true
		})
	}
	for _, function := range functions {
		if function.Name.Name == "rootCommand" {
			add(function, "", make(map[*ast.FuncDecl]bool))
		}
	}
}

// fullName returns the qualified name of a function or method, and "" for any other object.
func fullName(object types.Object) string {
	if function, ok := object.(*types.Func); ok {
		return function.Origin().FullName()
	}
	return ""
}

// commandOf returns the name of the command that a function constructs, or "".
func (s *source) commandOf(function *ast.FuncDecl) (name string) {
	read := func(text ast.Expr) {
		if value := s.info.Types[text].Value; value != nil && value.Kind() == constant.String && name == "" {
			name, _, _ = strings.Cut(constant.StringVal(value), " ")
		}
	}
	ast.Inspect(function.Body, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.KeyValueExpr:
			if key, ok := node.Key.(*ast.Ident); ok && key.Name == "Use" {
				read(node.Value)
			}
		case *ast.CallExpr:
			if called := types.ExprString(node.Fun); called == "cmdline.Noun" || called == "noun" {
				read(node.Args[0])
			}
		}
		return true
	})
	return name
}

// shapes lists values that encoding/json encodes from their struct tags.
type shapes struct {
	lines map[string]bool
	// own collects the types found that have their own JSON encoding.
	own []string
}

// add lists the value at a path. Types from package registry are listed by name; all others are
// expanded into fields of the enclosing value.
func (s *shapes) add(path string, t types.Type) {
	kind := s.kind(path, t)
	if kind != "any JSON" || strings.Contains(path, ".") {
		s.lines[path+": "+kind] = true
	}
}

func (s *shapes) kind(path string, t types.Type) string {
	switch u := types.Unalias(t).(type) {
	case *types.Pointer:
		return s.kind(path, u.Elem())
	case *types.Named:
		name := u.Obj().Name()
		for _, own := range []string{"MarshalJSON", "MarshalText"} {
			if method, _, _ := types.LookupFieldOrMethod(u, true, nil, own); method != nil && u.String() != "encoding/json/jsontext.Value" {
				s.own = append(s.own, name)
				return name
			}
		}
		if fields, ok := u.Underlying().(*types.Struct); ok && u.Obj().Pkg().Name() == "registry" {
			if !s.lines[name] {
				s.lines[name] = true
				s.addFields(name, fields)
			}
			return name
		}
		return s.kind(path, u.Underlying())
	case *types.Basic:
		switch {
		case u.Info()&types.IsString != 0:
			return "text"
		case u.Info()&types.IsNumeric != 0:
			return "number"
		case u.Info()&types.IsBoolean != 0:
			return "true or false"
		}
	case *types.Slice:
		if basic, ok := u.Elem().(*types.Basic); !ok || basic.Kind() != types.Byte {
			return "list of " + s.kind(path, u.Elem())
		}
	case *types.Map:
		return "object of " + s.kind(path+".KEY", u.Elem())
	case *types.Struct:
		s.addFields(path, u)
		return "object"
	}
	return "any JSON"
}

func (s *shapes) addFields(path string, of *types.Struct) {
	for i := range of.NumFields() {
		field := of.Field(i)
		member, _, _ := strings.Cut(reflect.StructTag(of.Tag(i)).Get("json"), ",")
		inner, isStruct := field.Type().Underlying().(*types.Struct)
		switch {
		case field.Embedded() && isStruct && member == "":
			s.addFields(path, inner)
		case member != "-" && field.Exported():
			if member == "" {
				member = field.Name()
			}
			s.add(path+"."+member, field.Type())
		}
	}
}
