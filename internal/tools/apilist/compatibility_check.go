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

// known maps each line of a list to the version that introduced it.
type known map[string]string

// readLists reads the named list from every version's directory.
func readLists(dir, name string) (known, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*", name))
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

// needs marks a line that states a requirement on users: a method of an interface that they
// implement, or a required flag or field. A released API may drop requirements, but never gain any.
const needs = " needs "

// asksMore reports whether a new line adds a requirement to a released API.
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

// judge returns the compatibility problems in the current lines. Lines in excepted may be removed
// or add a requirement.
func (k known) judge(name string, today []string, excepted map[string]bool) (wrong []string) {
	for _, line := range today {
		if k[line] == "" && k.asksMore(line) && !excepted[line] {
			wrong = append(wrong, fmt.Sprintf("%s: %q adds a requirement to a released API, which would break existing clients. "+
				"Make it optional, or add a new API alongside the old one: see docs/reference/compatibility.md", name, line))
		}
	}
	for _, line := range slices.Sorted(maps.Keys(k)) {
		switch {
		case slices.Contains(today, line) || excepted[line] || k[line] != next && strings.Contains(line, needs):
		case k[line] == next:
			wrong = append(wrong, fmt.Sprintf("api/next/%s has %q, which was removed before it was released: delete the line", name, line))
		default:
			wrong = append(wrong, fmt.Sprintf("%s: %q was removed or changed, but existing clients rely on it. "+
				"Restore it, and add the replacement alongside it: see docs/reference/compatibility.md", name, line))
		}
	}
	if added := k.added(today); len(added) > 0 {
		wrong = append(wrong, fmt.Sprintf("%s has new lines. To make them part of the next release's API, run %q and commit api/next:\n\t%s",
			name, invocation(), strings.Join(added, "\n\t")))
	}
	return wrong
}

// exception matches a line that docs/reference/compatibility.md exempts, with a reason.
var exception = regexp.MustCompile("(?m)^\\* `([^`\n]+)`: \\S")

func exceptions(page string) map[string]bool {
	lines := make(map[string]bool)
	for _, match := range exception.FindAllStringSubmatch(page, -1) {
		lines[match[1]] = true
	}
	return lines
}
