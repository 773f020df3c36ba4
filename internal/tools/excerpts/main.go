// Command excerpts copies code from tested files into the manual. Run it in the repository's root.
//
// A comment above a code block names the file, and optionally a region of it:
//
//	<!-- from examples/guides/python/test_limits.py#per-tenant -->
//
// In the file, the comments "region per-tenant" and "endregion" enclose that region. Regions may nest,
// and the parts of a name that occurs several times are joined by a blank line.
package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

func main() {
	stale, err := staleDocuments(os.DirFS("."))
	for _, name := range slices.Sorted(maps.Keys(stale)) {
		fmt.Println(name)
		err = errors.Join(err, os.WriteFile(name, []byte(stale[name]), 0o644))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// staleDocuments returns the new text of each document whose excerpts differ from their files.
func staleDocuments(files fs.FS) (map[string]string, error) {
	stale := make(map[string]string)
	var failures []error
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && name != "." && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "node_modules") {
			return fs.SkipDir
		}
		if entry.IsDir() || path.Ext(name) != ".md" {
			return nil
		}
		document, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		refreshed, err := refresh(files, string(document))
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", name, err))
		}
		if refreshed != string(document) {
			stale[name] = refreshed
		}
		return nil
	})
	return stale, errors.Join(append(failures, err)...)
}

// markedBlock matches the comment, and the code block that should follow it.
var markedBlock = regexp.MustCompile("(?m)^<!-- from (\\S+) -->\n(?:(```\\w*\n)(?s:.*?)^```$)?")

// refresh returns a document with current excerpts. A block whose source is missing stays as it is.
func refresh(files fs.FS, document string) (string, error) {
	var failures []error
	refreshed := markedBlock.ReplaceAllStringFunc(document, func(block string) string {
		match := markedBlock.FindStringSubmatch(block)
		source, fence := match[1], match[2]
		code, err := excerpt(files, source)
		if err == nil && fence == "" {
			err = errors.New("no code block follows the comment")
		}
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", source, err))
			return block
		}
		return fmt.Sprintf("<!-- from %s -->\n%s%s\n```", source, fence, code)
	})
	return refreshed, errors.Join(failures...)
}

var marker = regexp.MustCompile(`^\s*(?:#|//) (?:region (\S+)|endregion(?: \S+)?)$`)

// excerpt returns the code of FILE or FILE#REGION, without the markers.
func excerpt(files fs.FS, source string) (string, error) {
	file, region, _ := strings.Cut(source, "#")
	content, err := fs.ReadFile(files, file)
	if err != nil {
		return "", err
	}
	open := []string{""} // the whole file is the region without a name
	var parts, lines []string
	for number, line := range strings.Split(string(content), "\n") {
		match := marker.FindStringSubmatch(line)
		switch {
		case match == nil:
			if slices.Contains(open, region) {
				lines = append(lines, line)
			}
		case match[1] != "":
			open = append(open, match[1])
		case len(open) == 1:
			return "", fmt.Errorf("line %d ends a region that has not begun", number+1)
		default:
			if open[len(open)-1] == region {
				parts = append(parts, dedent(lines))
				lines = nil
			}
			open = open[:len(open)-1]
		}
	}
	switch {
	case len(open) > 1:
		return "", fmt.Errorf("region %s has no end", open[len(open)-1])
	case region == "":
		return dedent(lines), nil
	case len(parts) == 0:
		return "", errors.New("the file has no such region")
	}
	return strings.Join(parts, "\n\n"), nil
}

// dedent joins lines without their common indentation, and without blank lines at either end.
func dedent(lines []string) string {
	var indents []string
	for _, line := range lines {
		if code := strings.TrimLeft(line, " \t"); code != "" {
			indents = append(indents, strings.TrimSuffix(line, code))
		}
	}
	if len(indents) == 0 {
		return ""
	}
	common := slices.Min(indents)
	var text strings.Builder
	for _, line := range lines {
		text.WriteString(strings.TrimPrefix(line, common) + "\n")
	}
	return strings.Trim(text.String(), "\n")
}
