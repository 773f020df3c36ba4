// Command apilist rewrites the files in api/, which list the public API with one feature per line,
// so that a change of the API shows in a commit's diff. See docs/design/api-changes.md.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// needs marks a line that states a requirement on users: a method of an interface that they
// implement, or a required flag or field.
const needs = " needs "

// list is one text file in api/. Its lines are generated from the module root.
type list struct {
	name  string
	lines func() ([]string, error)
}

var lists = []list{
	{"go.txt", func() ([]string, error) {
		return exportedNames("./client/...", "./embedded/...", "./registry/...", "./work/...")
	}},
	{"commands.txt", commandLines},
	{"settings.txt", settingLines},
	{"http.txt", httpLines},
	{"json.txt", jsonLines},
	{"errors.txt", errorLines},
	{"metrics.txt", metricLines},
}

var sdk = flag.Bool("sdk", false, "list the SDKs instead of the rest, which needs Python, Node.js and \"npm ci\" in sdk/typescript")

// selected returns the lists that the flags ask for.
func selected() []list {
	if *sdk {
		return sdkLists
	}
	return lists
}

func main() {
	flag.Parse()
	for _, l := range selected() {
		if err := l.write(); err != nil {
			fmt.Fprintf(os.Stderr, "apilist: %s: %v\n", l.name, err)
			os.Exit(1)
		}
	}
}

func (l list) path() string { return filepath.Join("api", l.name) }

func (l list) write() error {
	text, err := l.text()
	if err != nil {
		return err
	}
	return os.WriteFile(l.path(), []byte(text), 0o644)
}

// text returns the content that the file should have.
func (l list) text() (string, error) {
	lines, err := l.lines()
	if err != nil {
		return "", err
	}
	if len(lines) == 0 {
		return "", errors.New("the list is empty")
	}
	slices.Sort(lines)
	return strings.Join(slices.Compact(lines), "\n") + "\n", nil
}
