package main

import (
	"bytes"
	"cmp"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

var (
	// legalFile matches LICENSE, LICENSE-MIT, NOTICE.txt and the like, but not license.go.
	legalFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|copyright|notice|patents)([-_]\w+)*(\.(txt|md))?$`)
	capital   = regexp.MustCompile(`[A-Z]`)
)

// thirdPartyLicenses returns the licenses and notices of Go and of every module that is linked
// into a binary. It reads them from the module cache, where building the binary has put them.
func thirdPartyLicenses(info *buildinfo.BuildInfo) ([]byte, error) {
	var env struct{ GOROOT, GOMODCACHE string }
	output, err := exec.Command("go", "env", "-json", "GOROOT", "GOMODCACHE").Output()
	if err == nil {
		err = json.Unmarshal(output, &env)
	}
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	goLicense, err := os.ReadFile(filepath.Join(env.GOROOT, "LICENSE"))
	if err != nil {
		// Homebrew moves it there.
		if goLicense, err = os.ReadFile(filepath.Join(env.GOROOT, "..", "LICENSE")); err != nil {
			return nil, fmt.Errorf("%s has no LICENSE: build releases with a Go distribution from go.dev", env.GOROOT)
		}
	}

	var out bytes.Buffer
	heading := func(title, source string) {
		fmt.Fprintf(&out, "\n%s\n%s\nSource code: %s\n", strings.Repeat("=", 80), title, source)
	}
	out.WriteString("The holdfast binary contains the following third-party software, unmodified.\n")
	heading("The Go runtime and standard library, "+info.GoVersion, "https://go.dev/dl/")
	fmt.Fprintf(&out, "\n%s", goLicense)
	for _, module := range info.Deps {
		module = cmp.Or(module.Replace, module)
		id := module.Path + "@" + module.Version
		// The Mozilla Public License requires telling recipients how to get the source.
		heading(module.Path+" "+module.Version, "go mod download "+id)
		// The cache spells "A" as "!a".
		dir := filepath.Join(env.GOMODCACHE, strings.ToLower(capital.ReplaceAllString(id, "!$0")))
		if err := appendLegalFiles(&out, os.DirFS(dir)); err != nil {
			return nil, fmt.Errorf("licenses of %s in %s: %w", id, dir, err)
		}
	}
	return out.Bytes(), nil
}

// appendLegalFiles includes subdirectories, where modules keep the licenses of code they copied.
func appendLegalFiles(out *bytes.Buffer, module fs.FS) error {
	found := false
	err := fs.WalkDir(module, ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return fmt.Errorf(`%w: run "go mod download"`, err)
		case entry.IsDir() && entry.Name() == "testdata":
			return fs.SkipDir
		case entry.IsDir() || !legalFile.MatchString(entry.Name()):
			return nil
		}
		found = found || path == entry.Name()
		text, err := fs.ReadFile(module, path)
		fmt.Fprintf(out, "\n--- %s ---\n\n%s\n", path, bytes.TrimRight(text, "\r\n"))
		return err
	})
	if err == nil && !found {
		return fmt.Errorf("no file at the top matches %s: check that the module may be distributed", legalFile)
	}
	return err
}
