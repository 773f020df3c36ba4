package cluster

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// TestReadApplied_IgnoresRecordOfAnotherLog covers older releases, which neither update nor remove
// the file when the log changes. A healthy node must not mistake entries for applied ones.
func TestReadApplied_IgnoresRecordOfAnotherLog(t *testing.T) {
	t.Parallel()
	log := raft.NewInmemStore()
	if err := log.StoreLogs([]*raft.Log{{Index: 4, Term: 2}, {Index: 5, Term: 3}}); err != nil {
		t.Fatal(err)
	}
	written := applied{InstanceID: "i", Index: 5, Term: 3, Revision: 40, ClockMs: 1}
	for name, c := range map[string]struct {
		change func(a *applied)
		want   applied
	}{
		"the log has the entry":              {func(*applied) {}, written},
		"the folder is of another instance":  {func(a *applied) { a.InstanceID = "j" }, applied{}},
		"the log has another entry there":    {func(a *applied) { a.Term = 2 }, applied{}},
		"the log ends before":                {func(a *applied) { a.Index = 6 }, applied{}},
		"a snapshot has taken its place":     {func(a *applied) { a.Index, a.Term = 3, 2 }, applied{}},
		"the file of a node that has no log": {func(a *applied) { *a = applied{} }, applied{}},
	} {
		dir, a := t.TempDir(), written
		c.change(&a)
		if err := writeApplied(dir, a); err != nil {
			t.Fatal(err)
		}
		if got := readApplied(dir, "i", log); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
	dir := t.TempDir()
	if got := readApplied(dir, "i", log); got != (applied{}) {
		t.Errorf("without a file: %+v", got)
	}
	if err := os.WriteFile(filepath.Join(dir, appliedFile), []byte(`{"instance_id":"i","ind`), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := readApplied(dir, "i", log); got != (applied{}) {
		t.Errorf("half a file: %+v", got)
	}
}
