package main

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/mutants"
)

// guarantee is a numbered section of docs/guarantees.md, with the marks that name it.
type guarantee struct {
	id, heading   string
	tests, checks []mark
}

var (
	validHeading = regexp.MustCompile(`^### ((G\d+) .+)$`)
	// intendedHeading also matches near misses, whose guarantees would otherwise need no test.
	intendedHeading = regexp.MustCompile(`(?m)^(?:### |#.*\bG\d).*$`)
)

func readGuarantees(repository fs.FS) ([]*guarantee, error) {
	text, err := fs.ReadFile(repository, guaranteesPath)
	if err != nil {
		return nil, fmt.Errorf("%w: run 'make generate' in the root of the repository", err)
	}
	var guarantees []*guarantee
	for _, heading := range intendedHeading.FindAllString(string(text), -1) {
		groups := validHeading.FindStringSubmatch(heading)
		if groups == nil {
			return nil, fmt.Errorf(`%s: malformed heading %q: write one such as "### G2 Fencing"`, guaranteesPath, heading)
		}
		g := &guarantee{id: groups[2], heading: groups[1]}
		if slices.ContainsFunc(guarantees, func(other *guarantee) bool { return other.id == g.id }) {
			return nil, fmt.Errorf("%s has %s twice: give the new guarantee a free number", guaranteesPath, g.id)
		}
		guarantees = append(guarantees, g)
	}
	return guarantees, nil
}

// assignMarks adds each mark to its guarantees, and reports those that are unknown or have no test.
// A check alone is not enough, because it finds nothing unless a run has the right workload.
func assignMarks(guarantees []*guarantee, marks []mark) error {
	var problems []error
	for _, m := range marks {
		for _, id := range m.guarantees {
			i := slices.IndexFunc(guarantees, func(g *guarantee) bool { return g.id == id })
			switch {
			case i < 0:
				problems = append(problems, fmt.Errorf("%s:%d: unknown guarantee %s: choose one from %s", m.file, m.line, id, guaranteesPath))
			case m.sentence != "":
				guarantees[i].checks = append(guarantees[i].checks, m)
			default:
				guarantees[i].tests = append(guarantees[i].tests, m)
			}
		}
	}
	for _, g := range guarantees {
		if len(g.tests) == 0 {
			problems = append(problems, fmt.Errorf(`%s has no test: put the comment "Covers %s." above a test that asserts it`, g.id, g.id))
		}
	}
	return errors.Join(problems...)
}

// caughtBy returns the names of the guarantee's tests or checks of which one must catch the mutant.
// It returns nil if the catalog would also accept a catch by anything else.
func (g *guarantee) caughtBy(mutant mutants.Mutant) []string {
	if mutant.CaughtBy != "" {
		for _, test := range g.tests {
			if test.name == mutant.CaughtBy && path.Dir(test.file) == mutant.TestDir() {
				return []string{qualifiedName(test)}
			}
		}
		return nil
	}
	// The comparison with the model serves all guarantees, so alone it ties a mutant to none.
	if slices.Equal(mutant.Run.Broken, []check.Sentence{check.AnswersAgree}) {
		return nil
	}
	checks := append([]mark{{name: "AnswersAgree", sentence: check.AnswersAgree}}, g.checks...)
	var names []string
	for _, sentence := range mutant.Run.Broken {
		i := slices.IndexFunc(checks, func(m mark) bool { return m.sentence == sentence })
		if i < 0 {
			return nil
		}
		names = append(names, checks[i].name)
	}
	return names
}
