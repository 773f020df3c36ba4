//go:build slow

package run

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// TestFaultsAreRepeated makes a run, and repeats its last fault alone under another seed and
// in too little time.
func TestFaultsAreRepeated(t *testing.T) {
	paralleltest.Await(t)
	binary, err := gobuild.Holdfast(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	faultsOf := func(o Options) Options {
		t.Log("seed", o.Seed)
		o.Binary, o.Dir, o.Progress = binary, t.TempDir(), logged{t}
		result, err := Run(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		expect(t, result, o.Dir)
		if o, err = ReadFaults(filepath.Join(o.Dir, FaultsFile)); err != nil {
			t.Fatal(err)
		}
		return o
	}
	o := faultsOf(Options{Nodes: 3, Clients: 2, Time: 5 * time.Second, Workload: "log", Nemeses: "transfer", Seed: 1, Net: NetProxy})
	want := o.Repeat[len(o.Repeat)-1]
	o.Repeat, o.Seed, o.Time = []Round{want}, 2, time.Millisecond
	got := faultsOf(o).Repeat
	if len(got) != 1 || got[0].Number != want.Number || got[0].Detail != want.Detail || got[0].AtMs < want.AtMs {
		t.Errorf("%+v was repeated as %+v", want, got)
	}
}
