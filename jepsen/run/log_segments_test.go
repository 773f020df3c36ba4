//go:build slow

package run

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

func TestALogFileCountsWhenItIsFullAndFollowed(t *testing.T) {
	dir := t.TempDir()
	recorder, err := history.NewRecorder(filepath.Join(dir, history.File))
	if err = errors.Join(err, os.Mkdir(filepath.Join(dir, "log"), 0o700)); err != nil {
		t.Fatal(err)
	}
	files := &logFiles{recorder: recorder, noted: make(map[string]bool)}
	write := func(name string, size int64) {
		path := filepath.Join(dir, "log", name)
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, size)); err != nil {
			t.Fatal(err)
		}
		files.look("n1", dir)
	}
	write("01.log", fullLogBytes-1) // a conflict of logs ends a file early
	write("02.log", fullLogBytes)
	if err := os.Remove(filepath.Join(dir, "log", "02.log")); err != nil { // as after a snapshot
		t.Fatal(err)
	}
	write("03.log", 1)
	write("03.log", fullLogBytes)
	if _, err := recorder.Close(); err != nil {
		t.Fatal(err)
	}
	h, err := history.Read(filepath.Join(dir, history.File))
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(h.FullLogs, []history.FullLog{{Node: "n1", File: "02.log"}}) {
		t.Errorf("full are %v", h.FullLogs)
	}
}
