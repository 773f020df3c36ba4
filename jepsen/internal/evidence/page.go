package main

import (
	_ "embed"
	"fmt"
	"path"
	"regexp"
	"strings"

	"github.com/holdfast-registry/holdfast/jepsen/mutants"
)

//go:embed introduction.txt
var introduction string

// render returns the page. Its links have no line numbers, so that editing a test does not change it.
func render(guarantees []*guarantee, catalog []mutants.Mutant) string {
	var page strings.Builder
	page.WriteString(introduction)
	for _, g := range guarantees {
		fmt.Fprintf(&page, "\n## %s\n\nTests of [%s](../guarantees.md#%s):\n\n", g.heading, g.id, anchor(g.heading))
		for _, test := range g.tests {
			fmt.Fprintf(&page, "* [`%s`](../../%s)\n", qualifiedName(test), test.file)
		}
		page.WriteString(checkTable(g))
		page.WriteString(mutantTable(g, catalog))
	}
	return page.String()
}

func checkTable(g *guarantee) string {
	if len(g.checks) == 0 {
		return "\nThis guarantee has no check of its own.\n"
	}
	var rows strings.Builder
	for _, m := range g.checks {
		fmt.Fprintf(&rows, "| [`%s`](../../%s) | %s |\n", m.name, m.file, m.sentence)
	}
	return "\n| Check | Property |\n|---|---|\n" + rows.String()
}

func mutantTable(g *guarantee, catalog []mutants.Mutant) string {
	var rows strings.Builder
	for _, mutant := range catalog {
		if names := g.caughtBy(mutant); names != nil {
			fmt.Fprintf(&rows, "| `%s` | %s | `%s` |\n", mutant.Name, mutant.Breaks, strings.Join(names, "` or `"))
		}
	}
	if rows.Len() == 0 {
		return "\nThis guarantee has no mutant.\n"
	}
	return "\n| Mutant | Injected bug | Caught by |\n|---|---|---|\n" + rows.String()
}

// qualifiedName prefixes the name of a Go test with its directory, as all documents do.
func qualifiedName(test mark) string {
	if path.Ext(test.file) == ".go" {
		return path.Dir(test.file) + "." + test.name
	}
	return test.name
}

var punctuation = regexp.MustCompile(`[^\w -]`)

func anchor(heading string) string {
	words := punctuation.ReplaceAllString(strings.ToLower(heading), "")
	return strings.ReplaceAll(words, " ", "-")
}
