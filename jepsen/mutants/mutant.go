package mutants

import (
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// Mutant is the product without one protection.
type Mutant struct {
	// Name is how the command line calls it, Breaks what it does.
	Name, Breaks string
	// Edits switch the protection off. They are all in one package.
	Edits []variant.Edit
	// Run is what finds it, unless CaughtBy names a test of package work.
	Run      Run
	CaughtBy string
	// Quick mutants are those that are caught soonest.
	Quick bool
}

// isOfWorkers reports whether the workers are built with the mutant's edits.
func (m Mutant) isOfWorkers() bool {
	dir := path.Dir(m.Edits[0].File)
	return dir == "work" || dir == "client" || dir == "internal/core/journal"
}

// isOfNodes reports whether the nodes are built with the mutant's edits. Package journal is part of
// both binaries: workers replay a journal, and the leader plans a continue.
func (m Mutant) isOfNodes() bool {
	return !m.isOfWorkers() || path.Dir(m.Edits[0].File) == "internal/core/journal"
}

// Run is a run that is to find a mutant.
type Run struct {
	Workload, Nemeses string
	// Each is for how long one run lasts before the next seed is tried.
	Each time.Duration
	// Broken are the promises that it breaks.
	Broken []check.Sentence
}

// Choose returns the mutants of a list with commas; an empty list means all.
func Choose(list string, quick bool) (chosen []Mutant, err error) {
	table := make(map[string]Mutant)
	var names []string
	for _, m := range append(All(), Rules()...) {
		table[m.Name] = m
		names = append(names, m.Name)
		if list == "" && (m.Quick || !quick) && m.CaughtBy == "" {
			chosen = append(chosen, m)
		}
	}
	if list == "" {
		return chosen, nil
	}
	for _, name := range rules.Members(strings.Split(list, ",")) {
		m, ok := table[name]
		if !ok {
			return nil, fmt.Errorf("there is no mutant %q: choose some of %s", name, strings.Join(names, ","))
		}
		chosen = append(chosen, m)
	}
	return chosen, nil
}
