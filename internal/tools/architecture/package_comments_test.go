//go:build slow

package architecture

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	// listItem is an item of a list in a package comment, with its continuation lines.
	listItem = regexp.MustCompile(`(?m)^//   - .*(\n//     .*)*`)
	// filePattern is the name of a Go file, in which * stands for any text.
	filePattern       = regexp.MustCompile(`[\w*]+\.go\b`)
	exportedInterface = regexp.MustCompile(`(?m)^type ([A-Z]\w*)(?:\[.*\])? interface\b`)
)

func TestPackageComment_GroupsEveryFile(t *testing.T) {
	for _, dir := range []string{"fsm", "cluster"} {
		t.Run(dir, func(t *testing.T) {
			doc := readSource(t, filepath.Join(root, dir, "doc.go"))
			groups := strings.Join(listItem.FindAllString(doc, -1), "\n")
			listed := make(map[string]int)
			for _, pattern := range filePattern.FindAllString(groups, -1) {
				// sourceFiles ignores tests, which may outlive the file that they were named after.
				files := sourceFiles(t, filepath.Join(dir, pattern))
				if len(files) == 0 {
					t.Errorf("%s/doc.go lists %s, which matches only tests", dir, pattern)
				}
				for _, file := range files {
					listed[file]++
				}
			}
			for _, file := range sourceFiles(t, filepath.Join(dir, "*.go")) {
				if name := filepath.Base(file); name != "doc.go" && listed[file] != 1 {
					t.Errorf("%s is in %d groups: list it once under \"Files\" in %s/doc.go", name, listed[file], dir)
				}
			}
		})
	}
}

func TestPackageComment_LinksEveryInterfaceOfRegistry(t *testing.T) {
	doc := readSource(t, filepath.Join(root, "registry", "doc.go"))
	for _, file := range sourceFiles(t, "registry/*.go") {
		for _, match := range exportedInterface.FindAllStringSubmatch(readSource(t, file), -1) {
			if link := "[" + match[1] + "]"; !strings.Contains(doc, link) {
				t.Errorf("registry/doc.go does not mention %s", link)
			}
		}
	}
}
