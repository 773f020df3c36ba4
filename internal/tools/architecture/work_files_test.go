//go:build slow

package architecture

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

// engineBoundaries says which files of package work may use what an engine declares, including its methods
// and fields. See docs/design/architecture.md.
var engineBoundaries = []struct{ declarers, users *regexp.Regexp }{
	{regexp.MustCompile(`^(engine|deprecated)_`), regexp.MustCompile(`^(engine_|deprecated_|engines\.go)`)},
	{regexp.MustCompile(`^workflow_`), regexp.MustCompile(`^(workflow|worker|engines\.go)`)},
}

func (s *source) usesAcrossEngines() (found []string) {
	own := make(map[string]bool)
	for _, file := range s.files {
		own[s.fset.Position(file.Pos()).Filename] = true
	}
	for name, object := range s.info.Uses {
		use, declaration := s.fset.Position(name.Pos()), s.fset.Position(object.Pos())
		user, declarer := filepath.Base(use.Filename), filepath.Base(declaration.Filename)
		for _, boundary := range engineBoundaries {
			if own[declaration.Filename] && boundary.declarers.MatchString(declarer) && !boundary.users.MatchString(user) {
				found = append(found, fmt.Sprintf("%s:%d uses %s of %s", user, use.Line, name, declarer))
			}
		}
	}
	slices.Sort(found)
	return found
}

func TestWork_KeepsItsEnginesApart(t *testing.T) {
	for _, use := range loadPackage(t, "work").usesAcrossEngines() {
		t.Errorf("%s: move that to shared code, or call it through the interface engine", use)
	}
}

func TestUsesAcrossEngines_FindsMethodsAndBothDirections(t *testing.T) {
	s, err := check(map[string]any{
		"call_base.go":     "package work; type shared int; var _ = shared.frozen",
		"engine_step.go":   "package work; func (shared) frozen() { turn() }",
		"workflow_step.go": "package work; func turn() { shared(0).frozen() }",
		"engines.go":       "package work; var _, _ = shared.frozen, turn",
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{
		"call_base.go:1 uses frozen of engine_step.go",
		"engine_step.go:1 uses turn of workflow_step.go",
		"workflow_step.go:1 uses frozen of engine_step.go",
	}
	if got := s.usesAcrossEngines(); !slices.Equal(got, want) {
		t.Errorf("found %q", got)
	}
}
