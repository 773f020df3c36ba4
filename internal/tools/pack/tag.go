package main

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
)

// checkTag returns an error for each artifact that would not have the version of the git tag. A
// registry never lets a published version be replaced.
func checkTag(source fs.FS, tag string, builds []*build) error {
	python, err := pythonVersion(tag)
	if err != nil {
		return err
	}
	var problems []error
	for _, b := range builds {
		if b.version != tag {
			problems = append(problems, fmt.Errorf("the binary for %s/%s has the version %s: build it in a clean checkout of %s", b.os, b.arch, b.version, tag))
		}
	}
	version := strings.TrimPrefix(tag, "v")
	for _, manifest := range []struct{ path, line string }{
		{"package.json", fmt.Sprintf(`  "version": %q,`, version)},
		{"sdk/typescript/package.json", fmt.Sprintf(`  "version": %q,`, version)},
		{"sdk/python/pyproject.toml", fmt.Sprintf("version = %q", python)},
		{"deploy/helm/holdfast/Chart.yaml", "version: " + version},
	} {
		text, err := fs.ReadFile(source, manifest.path)
		if err != nil {
			return err
		}
		if !strings.Contains(string(text), "\n"+manifest.line+"\n") {
			problems = append(problems, fmt.Errorf("%s needs the line: %s", manifest.path, strings.TrimSpace(manifest.line)))
		}
	}
	return errors.Join(problems...)
}
