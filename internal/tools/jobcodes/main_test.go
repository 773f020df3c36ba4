//go:build slow

package main

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

func TestGeneratedFiles_AreUpToDate(t *testing.T) {
	for path, want := range files() {
		if got, err := os.ReadFile(filepath.Join(root, path)); err != nil || string(got) != want {
			t.Errorf("%s does not match the table: run go run ./internal/tools/jobcodes (%v)", path, err)
		}
	}
}

func TestTable_HasUniqueNamesWithCausesAndRemedies(t *testing.T) {
	if names := sortedNames(); len(slices.Compact(slices.Clone(names))) != len(names) {
		t.Errorf("a name is repeated: %q", names)
	}
	for _, g := range groups {
		for _, c := range g.codes {
			if c.cause == "" || c.remedy == "" {
				t.Errorf("%s lacks its cause or remedy", c.name)
			}
		}
	}
}

// literalCode matches a string where a worker creates a failure or a warning. The codes with which
// the cluster rejects a call are capitalized, and so do not match.
var literalCode = regexp.MustCompile(`(?:\b(?:Permanent|Retryable|SignalTimeout)Error|\.(?:warn|fail|abort|warnings\.add)|\b(?:Fail|Fatal|Failed|Code|\w*Warning|log_once))` +
	`\(\s*(?:where, )?"[a-z_]+"|\b[cC]ode(?:"?:|(?:: str)? =) "[a-z_]+"`)

func TestWorkers_TakeTheirCodesFromTheTable(t *testing.T) {
	directories := []string{"sdk/python/src", "sdk/typescript/src", "work", "internal/core", "internal/app/jobapi", "internal/app/cli/workercmd"}
	for _, directory := range directories {
		err := filepath.WalkDir(filepath.Join(root, directory), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !slices.Contains([]string{".go", ".py", ".ts"}, filepath.Ext(path)) || strings.HasSuffix(path, "_test.go") {
				return err
			}
			source, err := os.ReadFile(path)
			for _, found := range literalCode.FindAll(withoutComments(source), -1) {
				if !bytes.HasSuffix(found, []byte(`"code"`)) { // which maps a filter to its field
					t.Errorf("%s has a literal code: add it to table.go, and use its constant: %s", path, found)
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// withoutComments drops the lines that may show how an application uses its own codes.
func withoutComments(source []byte) []byte {
	return regexp.MustCompile(`(?m)^\s*(//|#|\*).*$`).ReplaceAll(source, nil)
}
