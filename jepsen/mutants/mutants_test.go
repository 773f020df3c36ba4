package mutants

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
)

func TestTheRunOfEveryMutantCanBeMade(t *testing.T) {
	for _, m := range All() {
		t.Run(m.Name, func(t *testing.T) {
			if _, err := workload.ByName(m.Run.Workload); err != nil {
				t.Error(err)
			}
			if _, err := nemesis.ByNames(m.Run.Nemeses); err != nil {
				t.Error(err)
			}
			if m.Run.Each <= 0 || len(m.Run.Broken) == 0 {
				t.Error("a run needs a time, and promises that it breaks")
			}
		})
	}
}

func TestEveryMutantIsInTheTableOfTheDocs(t *testing.T) {
	text, err := os.ReadFile("../../docs/internals/fault-injection.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range All() {
		if !strings.Contains(string(text), "\n| `"+m.Name+"` |") {
			t.Errorf("docs/internals/fault-injection.md does not tell how %s is noticed", m.Name)
		}
	}
}

func TestChoosing(t *testing.T) {
	names := func(chosen []Mutant) (names []string) {
		for _, m := range chosen {
			names = append(names, m.Name)
		}
		return names
	}
	if quick, err := Choose("", true); err != nil || len(quick) != 3 {
		t.Errorf("quick are %v, %v", names(quick), err)
	}
	if all, err := Choose("", false); err != nil || len(all) != len(All()) {
		t.Errorf("all are %v, %v", names(all), err)
	}
	if some, err := Choose("fsync,fence_append", false); err != nil || !slices.Equal(names(some), []string{"fsync", "fence_append"}) {
		t.Errorf("chosen are %v, %v", names(some), err)
	}
	if _, err := Choose("fsync,none", false); err == nil || !strings.Contains(err.Error(), "fence_append") {
		t.Errorf("an unknown mutant: %v", err)
	}
}
