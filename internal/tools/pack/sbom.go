package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// The types below are the part of CycloneDX 1.6 that describes a Go binary.
// See https://cyclonedx.org/docs/1.6/json/.

type bom struct {
	Format      string `json:"bomFormat"`
	SpecVersion string `json:"specVersion"`
	Version     int    `json:"version"`
	Metadata    struct {
		Timestamp time.Time `json:"timestamp"`
		Component component `json:"component"`
	} `json:"metadata"`
	Components   []component  `json:"components"`
	Dependencies []dependency `json:"dependencies"`
}

type component struct {
	Ref     string     `json:"bom-ref"`
	Type    string     `json:"type"`
	Name    string     `json:"name"`
	Version string     `json:"version"`
	PURL    string     `json:"purl"`
	Hashes  []checksum `json:"hashes,omitempty"`
}

type checksum struct {
	Algorithm string `json:"alg"`
	Content   string `json:"content"`
}

type dependency struct {
	Ref       string   `json:"ref"`
	DependsOn []string `json:"dependsOn"`
}

// sbomOf returns the software bill of materials of a binary: the modules that the linker has
// recorded in it, and the standard library under the name that vulnerability databases use.
func sbomOf(b *build) ([]byte, error) {
	application := goComponent("application", b.info.Main.Path, b.version)
	application.Hashes = []checksum{{"SHA-256", fmt.Sprintf("%x", sha256.Sum256(b.binary))}}

	goVersion, _, _ := strings.Cut(strings.TrimPrefix(b.info.GoVersion, "go"), " ") // experiments may follow
	libraries := []component{goComponent("library", "stdlib", goVersion)}
	for _, module := range b.info.Deps {
		module = cmp.Or(module.Replace, module)
		libraries = append(libraries, goComponent("library", module.Path, module.Version))
	}
	linked := dependency{Ref: application.Ref}
	for _, library := range libraries {
		linked.DependsOn = append(linked.DependsOn, library.Ref)
	}

	document := bom{Format: "CycloneDX", SpecVersion: "1.6", Version: 1, Components: libraries, Dependencies: []dependency{linked}}
	document.Metadata.Timestamp = b.time
	document.Metadata.Component = application
	text, err := json.MarshalIndent(document, "", "  ")
	return append(text, '\n'), err
}

func goComponent(kind, module, version string) component {
	purl := "pkg:golang/" + module + "@" + strings.ReplaceAll(version, "+", "%2B")
	return component{Ref: purl, Type: kind, Name: module, Version: version, PURL: purl}
}
