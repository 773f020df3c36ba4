//go:build slow && !race

package simulate

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/simtest"
)

func TestRun_ScriptsCatchMutants(t *testing.T) {
	s := Simulator{Unrepeatable: true, Mutant: mutants[0].name}
	if err := s.Prepare(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := s.Build(t.Context(), t.TempDir()); err != nil {
		t.Fatal(err)
	}
	for _, m := range workaroundMutants {
		t.Run(m.name, func(t *testing.T) {
			s.Mutant = m.name
			options := simtest.Options{Seed: rand.Uint64N(1e9), Duration: 30 * time.Minute, Faults: []string{m.fault}, Dir: t.TempDir()}
			t.Log("seed", options.Seed)
			outcome, err := s.Run(t.Context(), options, func(time.Duration) {})
			if err != nil || !outcome.Shows(m.name) {
				t.Fatalf("want a violation that matches %q, got %v, %v:\n%s", m.symptom, outcome.Violations, err, strings.Join(outcome.Tail, "\n"))
			}
			t.Logf("after %v: %s", outcome.End, outcome.Violations[0].Detail)
		})
	}
}
