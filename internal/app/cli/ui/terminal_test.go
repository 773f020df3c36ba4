package ui_test

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
)

type recordedWrites []string

func (w *recordedWrites) Write(p []byte) (int, error) {
	*w = append(*w, string(p))
	return len(p), nil
}

func TestEmit_WritesWholeLines(t *testing.T) {
	var got recordedWrites
	term := ui.Terminal{Stdout: &got}
	err := term.Emit(nil, func(table *ui.Table) {
		table.Line("results")
		table.Row("job", "completed")
	})
	if want := (recordedWrites{"results\n", "job  completed\n"}); err != nil || !slices.Equal(got, want) {
		t.Errorf("got the writes %q and %v, want %q", got, err, want)
	}
}
