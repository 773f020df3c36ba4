// Command evidence generates docs/design/evidence.md, which leads from each guarantee to its tests,
// checks and mutants. That page explains how a test names its guarantees. `make generate` runs the
// command in the root of the repository.
package main

import (
	"fmt"
	"io/fs"
	"os"

	"github.com/holdfast-registry/holdfast/jepsen/mutants"
)

const (
	guaranteesPath = "docs/guarantees.md"
	pagePath       = "docs/design/evidence.md"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	page, err := generate(os.DirFS("."), catalog())
	if err != nil {
		return err
	}
	return os.WriteFile(pagePath, []byte(page), 0o644)
}

func catalog() []mutants.Mutant { return append(mutants.All(), mutants.Rules()...) }

func generate(repository fs.FS, catalog []mutants.Mutant) (string, error) {
	guarantees, err := readGuarantees(repository)
	if err != nil {
		return "", err
	}
	marks, err := readMarks(repository)
	if err != nil {
		return "", err
	}
	if err := assignMarks(guarantees, marks); err != nil {
		return "", err
	}
	return render(guarantees, catalog), nil
}
