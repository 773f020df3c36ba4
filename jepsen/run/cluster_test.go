//go:build slow

package run

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// TestAShortRunHoldsEveryPromise makes a real run, judges its history again,
// and judges it a third time with a broken answer in it.
func TestAShortRunHoldsEveryPromise(t *testing.T) {
	paralleltest.Await(t)
	dir := t.TempDir()
	binary, err := gobuild.Holdfast(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	options := Options{
		Binary: binary, Dir: dir, Nodes: 3, Clients: 6, Time: 12 * time.Second, Workload: "mixed",
		Nemeses: "kill,partition,pause", Seed: 3, Net: NetProxy, Progress: logged{t},
	}
	result, err := Run(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	expect(t, result, "seed 3")
	if result.Faults < 2 || result.Ops < 200 || !result.Config.Complete {
		t.Errorf("too little was tried: %d faults, %d operations", result.Faults, result.Ops)
	}
	if len(result.History.Leaders) == 0 {
		t.Error("the logs of the nodes tell of no leader")
	}
	for _, name := range []string{ConfigFile, history.File, history.EDNFile, VerdictsFile, ReportFile, "n1.log", "n2.log", "n3.log"} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Size() == 0 {
			t.Errorf("the run left no %s: %v", name, err)
		}
	}
	again, err := JudgeAgain(dir)
	if err != nil {
		t.Fatal(err)
	}
	expect(t, again, "judged again")
	if again.Ops != result.Ops || again.Faults != result.Faults {
		t.Errorf("judged again: %d operations and %d faults, not %d and %d", again.Ops, again.Faults, result.Ops, result.Faults)
	}
	lose(again.History)
	broken, err := Judge(dir, &again.Config, again.History)
	if err != nil {
		t.Fatal(err)
	}
	if len(broken.Verdicts.Violations()) == 0 {
		t.Error("an acked event was taken out of the history, and nothing was found")
	}
	if err := Clean(dir); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "n1")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the data of n1 is still there: %v", err)
	}
}
