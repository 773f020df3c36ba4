//go:build slow

package mutants

import (
	"slices"
	"strings"
	"testing"
)

func TestWhatGoTestSaysOfItsTests(t *testing.T) {
	red, err := unfinished(strings.NewReader(`
		{"Action":"run","Package":"github.com/holdfast-registry/holdfast/fsm","Test":"TestPasses"}
		{"Action":"run","Package":"github.com/holdfast-registry/holdfast/fsm","Test":"TestPasses/part"}
		{"Action":"pass","Package":"github.com/holdfast-registry/holdfast/fsm","Test":"TestPasses"}
		{"Action":"run","Package":"github.com/holdfast-registry/holdfast/fsm","Test":"TestFails"}
		{"Action":"fail","Package":"github.com/holdfast-registry/holdfast/fsm","Test":"TestFails"}
		{"Action":"run","Package":"github.com/holdfast-registry/holdfast/decide","Test":"TestHangs"}
		{"Action":"fail","Package":"github.com/holdfast-registry/holdfast/decide"}`))
	if want := []string{"decide.TestHangs", "fsm.TestFails"}; err != nil || !slices.Equal(red, want) {
		t.Errorf("red are %q, %v", red, err)
	}
	_, err = unfinished(strings.NewReader(`{"Action":"build-output","Output":"# fsm\n"}{"Action":"build-output","Output":"syntax error"}`))
	if err == nil || !strings.Contains(err.Error(), "syntax error") {
		t.Errorf("what does not compile is told as %v", err)
	}
}
