package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// known has the lines of one list, with the version that each came with.
type known map[string]string

// readLists reads a list of all versions.
func readLists(folder, name string) (known, error) {
	files, err := filepath.Glob(filepath.Join(folder, "*", name))
	if err != nil {
		return nil, err
	}
	lines := make(known)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		version := filepath.Base(filepath.Dir(file))
		for line := range strings.Lines(string(text)) {
			if line = strings.TrimSpace(line); version != next || lines[line] == "" {
				lines[line] = version
			}
		}
	}
	return lines, nil
}

// needs stands in lines that ask something of users: a method of an interface that
// they implement, a flag or a member that must be there. There may be fewer of these
// for what is released, and never more.
const needs = " needs "

// asksMore tells whether a new line asks more of users of something that is released.
func (k known) asksMore(line string) bool {
	subject, _, asks := strings.Cut(line, needs)
	version := k[subject]
	return asks && version != "" && version != next
}

// added returns the new lines that may be added.
func (k known) added(today []string) (lines []string) {
	for _, line := range today {
		if k[line] == "" && !k.asksMore(line) {
			lines = append(lines, line)
		}
	}
	return lines
}

// judge says what is wrong with the lines of today. excepted are lines that may go, or
// ask more, all the same.
func (k known) judge(name string, today []string, excepted map[string]bool) (wrong []string) {
	for _, line := range today {
		if k[line] == "" && k.asksMore(line) && !excepted[line] {
			wrong = append(wrong, fmt.Sprintf("%s: %q is new for something that is released, so programs that work today would fail. "+
				"Let it be left out, or offer it beside the old: docs/reference/compatibility.md says how", name, line))
		}
	}
	for _, line := range slices.Sorted(maps.Keys(k)) {
		switch {
		case slices.Contains(today, line) || excepted[line] || k[line] != next && strings.Contains(line, needs):
		case k[line] == next:
			wrong = append(wrong, fmt.Sprintf("api/next/%s has %q, which is gone and was never released: take the line out", name, line))
		default:
			wrong = append(wrong, fmt.Sprintf("%s: %q is gone or changed, and programs of users rely on it. "+
				"Keep it as it was, and offer the better one beside it: docs/reference/compatibility.md says how", name, line))
		}
	}
	if added := k.added(today); len(added) > 0 {
		wrong = append(wrong, fmt.Sprintf("%s has new lines. If users are to rely on them from the next release on, run \"go run ./internal/tools/apilist\" and commit api/next:\n\t%s",
			name, strings.Join(added, "\n\t")))
	}
	return wrong
}

// exception is a line that docs/reference/compatibility.md lets go, with a reason.
var exception = regexp.MustCompile("(?m)^\\* `([^`\n]+)`: \\S")

func exceptions(page string) map[string]bool {
	lines := make(map[string]bool)
	for _, match := range exception.FindAllStringSubmatch(page, -1) {
		lines[match[1]] = true
	}
	return lines
}
