package main

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/jepsen/check"
)

// mark is a comment that names the guarantees of the test or check on the next line.
type mark struct {
	file       string
	line       int
	guarantees []string
	// name is the name of the test or check.
	name string
	// sentence is what a check verifies, and is empty for a test.
	sentence check.Sentence
}

var (
	validMark = regexp.MustCompile(`^\s*(?://|#) Covers (G\d+(?:, G\d+)*)\.$`)
	// intendedMark also matches near misses, which would otherwise be dropped silently.
	intendedMark = regexp.MustCompile(`(?i)(?://|#|\*)\s*covers:?\s+G\d`)
	// skip matches the usual ways to disable a test, in the lines around its name.
	skip = regexp.MustCompile(`\bt\.Skip|\bmark\.(?:skip|xfail)\b|\b(?:skip|todo):`)
)

// declarations lists what a mark may precede. The first group of line is the name, and the second
// is the sentence of a check.
var declarations = []struct{ file, line *regexp.Regexp }{
	{regexp.MustCompile(`_test\.go$`), regexp.MustCompile(`^func (Test\w+)\(\w+ \*testing\.T\)`)},
	{regexp.MustCompile(`/test_\w+\.py$`), regexp.MustCompile(`^(?:async )?def (test_\w+)\(`)},
	{regexp.MustCompile(`\.test\.ts$`), regexp.MustCompile("^\\s*test\\([\"`]([^`]+?)[\"`],")},
	{regexp.MustCompile(`^jepsen/check/`), regexp.MustCompile(`^\t(\w+) +Sentence = "(.+)"$`)},
}

var (
	sourceExtensions = []string{".go", ".py", ".ts"}
	// skippedDirectories hold dependencies, build output, and copies of released sources.
	skippedDirectories = []string{"node_modules", "venv", "build", "dist", "testdata"}
)

// readMarks returns all marks, ordered by file and line.
func readMarks(repository fs.FS) ([]mark, error) {
	var marks []mark
	err := fs.WalkDir(repository, ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil || file == "." {
			return err
		}
		if entry.IsDir() && (strings.HasPrefix(entry.Name(), ".") || slices.Contains(skippedDirectories, entry.Name())) {
			return fs.SkipDir
		}
		if !entry.Type().IsRegular() || !slices.Contains(sourceExtensions, path.Ext(file)) {
			return nil
		}
		source, err := fs.ReadFile(repository, file)
		if err != nil {
			return err
		}
		found, err := marksIn(file, string(source))
		marks = append(marks, found...)
		return err
	})
	return marks, err
}

func marksIn(file, source string) ([]mark, error) {
	var marks []mark
	// The added newline gives the last line a successor.
	lines := strings.Split(source+"\n", "\n")
	for i, line := range lines {
		// The pattern alone would take seconds for the whole repository.
		if !strings.Contains(strings.ToLower(line), "covers") || !intendedMark.MatchString(line) {
			continue
		}
		m := mark{file: file, line: i + 1}
		if err := m.parse(line, lines[i+1]); err != nil {
			return nil, fmt.Errorf("%s:%d: %w", m.file, m.line, err)
		}
		if slices.ContainsFunc(lines[max(0, i-1):i+3], skip.MatchString) {
			return nil, fmt.Errorf("%s:%d: the marked test is skipped: enable it, or mark another test", m.file, m.line)
		}
		marks = append(marks, m)
	}
	return marks, nil
}

func (m *mark) parse(comment, nextLine string) error {
	list := validMark.FindStringSubmatch(comment)
	if list == nil {
		return errors.New(`malformed mark: write a comment such as "Covers G1, G2." on its own line`)
	}
	m.guarantees = strings.Split(list[1], ", ")
	for _, declaration := range declarations {
		groups := declaration.line.FindStringSubmatch(nextLine)
		if groups == nil || !declaration.file.MatchString(m.file) {
			continue
		}
		m.name = groups[1]
		if len(groups) > 2 {
			m.sentence = check.Sentence(groups[2])
		}
		return nil
	}
	return errors.New("misplaced mark: move it directly above the line that names a test or a check.Sentence")
}
