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

// Mutant is Holdfast with one safeguard removed.
type Mutant struct {
	// Name identifies the mutant on the command line, and Breaks describes the injected bug.
	Name, Breaks string
	// Edits remove the safeguard. They are all in one package.
	Edits []variant.Edit
	// Run must catch the mutant, unless CaughtBy names a test: in package fsm for an edit of that,
	// and otherwise in package work.
	Run      Run
	CaughtBy string
	// Quick marks the mutants that are caught fastest.
	Quick bool
}

// isOfWorkers reports whether the workers are built with the mutant's edits.
func (m Mutant) isOfWorkers() bool {
	dir := path.Dir(m.Edits[0].File)
	return dir == "work" || strings.HasPrefix(dir, "work/") || dir == "client" || m.isShared()
}

// isOfNodes reports whether the nodes are built with the mutant's edits.
func (m Mutant) isOfNodes() bool { return !m.isOfWorkers() || m.isShared() }

// isShared reports whether the edits are in the rules of jobs, which both workers and the leader apply.
func (m Mutant) isShared() bool {
	dir := path.Dir(m.Edits[0].File)
	return dir == "internal/core/journal" || dir == "internal/core/jobs"
}

// Run describes the fault-injection run that must catch a mutant.
type Run struct {
	Workload, Nemeses string
	// Each is the duration of one run, after which the next seed is tried.
	Each time.Duration
	// Broken lists the properties that the mutant violates.
	Broken []check.Sentence
}

// Choose returns the mutants named in a comma-separated list. An empty list selects [All], or only
// its quick mutants if quick is set.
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
			return nil, fmt.Errorf("unknown mutant %q: choose from %s", name, strings.Join(names, ","))
		}
		chosen = append(chosen, m)
	}
	return chosen, nil
}
