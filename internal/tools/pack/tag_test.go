//go:build slow

package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestCheckTag(t *testing.T) {
	source := fstest.MapFS{
		"package.json":                    {Data: []byte("{\n  \"version\": \"1.2.3-rc.1\",\n")},
		"sdk/typescript/package.json":     {Data: []byte("{\n  \"version\": \"1.2.3-rc.1\",\n")},
		"sdk/python/pyproject.toml":       {Data: []byte("[project]\nversion = \"1.2.3rc1\"\n")},
		"deploy/helm/holdfast/Chart.yaml": {Data: []byte("name: holdfast\nversion: 1.2.3-rc.1\n")},
	}
	builds := buildsFor("linux/amd64")
	if err := checkTag(source, "v1.2.3-rc.1", builds); err != nil {
		t.Errorf("the matching tag is rejected: %v", err)
	}
	err := checkTag(source, "v1.2.3", builds)
	for _, want := range []string{"linux/amd64", "\npackage.json", "typescript/package.json", `pyproject.toml needs the line: version = "1.2.3"`, "Chart.yaml"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
