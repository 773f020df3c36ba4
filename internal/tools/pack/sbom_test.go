//go:build slow

package main

import (
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"runtime/debug"
	"slices"
	"testing"
)

func TestSBOM(t *testing.T) {
	b := buildsFor("linux/amd64")[0]
	b.binary = []byte("code")
	b.info = &buildinfo.BuildInfo{
		GoVersion: "go1.26.1 X:experiment",
		Main:      debug.Module{Path: "example.com/app"},
		Deps: []*debug.Module{
			{Path: "example.com/old", Version: "v2.0.0+incompatible"},
			{Path: "example.com/original", Version: "v1.0.0", Replace: &debug.Module{Path: "example.com/fork", Version: "v1.0.1"}},
		},
	}
	var document bom
	if err := json.Unmarshal(must(sbomOf(b)), &document); err != nil {
		t.Fatal(err)
	}
	application := document.Metadata.Component
	if application.PURL != "pkg:golang/example.com/app@v1.2.3-rc.1" || application.Hashes[0].Content != fmt.Sprintf("%x", sha256.Sum256(b.binary)) {
		t.Errorf("the binary is %+v", application)
	}
	var linked []string
	for _, library := range document.Components {
		linked = append(linked, library.PURL)
	}
	want := []string{"pkg:golang/stdlib@1.26.1", "pkg:golang/example.com/old@v2.0.0%2Bincompatible", "pkg:golang/example.com/fork@v1.0.1"}
	if !slices.Equal(linked, want) || !slices.Equal(document.Dependencies[0].DependsOn, want) {
		t.Errorf("got the components %q and the dependencies %q, want %q", linked, document.Dependencies, want)
	}
}
