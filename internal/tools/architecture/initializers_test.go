//go:build slow

package architecture

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"testing"
)

// An initializer exists to produce what its statement tests. Any other action there is easily
// overlooked, so it gets a line of its own.
func TestInitializers_HideNoAction(t *testing.T) {
	for name, content := range readTree(t, ".go") {
		for _, position := range hiddenActions(t, name, content) {
			t.Errorf("%s: move this action out of the initializer, to a line of its own", position)
		}
	}
}

func TestHiddenActions_Statements(t *testing.T) {
	for statement, want := range map[string]int{
		"if err := f(); err != nil {}":       0,
		"if s.v, err = f(); err != nil {}":   0,
		"if s.v = f(); s.v == nil {}":        0,
		"switch v = f(); { case v > 0: }":    0,
		"if f(); done {}":                    1,
		"if n++; n > 3 {}":                   1,
		"if n += 2; n > 3 {}":                1,
		"if v = f(); done {}":                1,
		"if done {} else if c <- 1; ok {}":   1,
		"switch f(); { case done: }":         1,
		"switch v = f(); { case done: v() }": 1,
	} {
		found := hiddenActions(t, "p.go", "package p; func _() { "+statement+" }")
		if len(found) != want {
			t.Errorf("%s: found %d hidden actions, want %d", statement, len(found), want)
		}
	}
}

func hiddenActions(t *testing.T, name, content string) []token.Position {
	t.Helper()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, content, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	var found []token.Position
	for node := range ast.Preorder(file) {
		initializer, tested := initializerOf(node)
		if initializer != nil && !produces(initializer, tested) {
			found = append(found, files.Position(initializer.Pos()))
		}
	}
	return found
}

// initializerOf returns the initializer of an if or switch statement, and the expressions that the
// statement tests.
func initializerOf(node ast.Node) (ast.Stmt, []ast.Expr) {
	switch statement := node.(type) {
	case *ast.IfStmt:
		return statement.Init, []ast.Expr{statement.Cond}
	case *ast.SwitchStmt:
		if statement.Tag != nil {
			return statement.Init, []ast.Expr{statement.Tag}
		}
		var tested []ast.Expr
		for _, clause := range statement.Body.List {
			tested = append(tested, clause.(*ast.CaseClause).List...)
		}
		return statement.Init, tested
	}
	return nil, nil
}

// produces reports whether the initializer declares variables, or assigns one that is tested.
func produces(initializer ast.Stmt, tested []ast.Expr) bool {
	assignment, ok := initializer.(*ast.AssignStmt)
	if !ok {
		return false
	}
	if assignment.Tok != token.ASSIGN {
		return assignment.Tok == token.DEFINE
	}
	var assigned []string
	for _, target := range assignment.Lhs {
		assigned = append(assigned, types.ExprString(target))
	}
	for _, expression := range tested {
		for node := range ast.Preorder(expression) {
			if part, ok := node.(ast.Expr); ok && slices.Contains(assigned, types.ExprString(part)) {
				return true
			}
		}
	}
	return false
}
