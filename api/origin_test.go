//go:build unix && slow

// Package api_test checks the API lists against the source of the releases.
package api_test

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
)

var sdk = flag.Bool("sdk", false, "check the lists of the SDKs instead of the others, as sdk/check does")

// sdkLists are the files that the lister writes with its flag -sdk.
var sdkLists = []string{"python.txt", "typescript.txt"}

// TestTheListsAreThoseOfTheRelease regenerates the lists from the commit of the newest release, so
// that no line can be added to them or removed.
func TestTheListsAreThoseOfTheRelease(t *testing.T) {
	dir := release.Newest().Name()
	kept, err := os.ReadDir(dir)
	if err != nil {
		t.Fatalf("the newest release has no lists: %v", err)
	}
	kept = slices.DeleteFunc(kept, func(file os.DirEntry) bool { return slices.Contains(sdkLists, file.Name()) != *sdk })
	made := generateLists(t, release.Newest())
	files, err := os.ReadDir(made)
	if err != nil || len(files) != len(kept) {
		t.Errorf("api/%s has %d files instead of %d, %v", dir, len(kept), len(files), err)
	}
	for _, file := range files {
		if !bytes.Equal(read(t, filepath.Join(dir, file.Name())), read(t, filepath.Join(made, file.Name()))) {
			t.Errorf("api/%s/%s is not what that version has. Lines of later versions belong into api/next", dir, file.Name())
		}
	}
}

// TestTheListsCoverEarlierReleasedPrograms: only the lists of the newest release are stored, so they must
// have every line of the earlier releases, apart from the documented exceptions.
func TestTheListsCoverEarlierReleasedPrograms(t *testing.T) {
	page, dir := string(read(t, "../docs/reference/compatibility.md")), release.Newest().Name()
	all := release.All()
	for _, r := range all[:len(all)-1] {
		t.Run(r.Name(), func(t *testing.T) {
			releasetest.SkipUnlessSelected(t, r)
			if *sdk && r.Format < release.V0_3.Format {
				return // it has no SDKs
			}
			lists, err := filepath.Glob(filepath.Join(generateLists(t, r), "*.txt"))
			if err != nil || len(lists) == 0 {
				t.Fatalf("no lists were generated: %v", err)
			}
			for _, list := range lists {
				name := filepath.Base(list)
				kept := lines(t, filepath.Join(dir, name))
				for _, line := range lines(t, list) {
					if r.Format == 1 && strings.HasPrefix(line, "transport/wire: ") {
						continue // 0.2.0 was released with other conversions, as the page explains
					}
					// A line with "needs" is a requirement on the user, which a release may drop.
					if !slices.Contains(kept, line) && !strings.Contains(line, " needs ") && !strings.Contains(page, "\n* `"+line+"`: ") {
						t.Errorf("api/%s/%s lacks %q of release %s, and docs/reference/compatibility.md has no exception for it", dir, name, line, r.Version)
					}
				}
			}
		})
	}
}

// generateLists runs today's lister on the source of a release and returns the output directory.
func generateLists(t *testing.T, r release.Release) string {
	source := releasetest.Checkout(t, r)
	lister := addLister(t, source)
	made := t.TempDir()
	command := exec.CommandContext(t.Context(), "go", "run", "./"+lister, "-whole", made, fmt.Sprint("-sdk=", *sdk))
	command.Dir = source
	// The release's source has no TypeScript compiler.
	modules, err := filepath.Abs("../sdk/typescript/node_modules")
	if err != nil {
		t.Fatal(err)
	}
	command.Env = append(os.Environ(), "NODE_PATH="+cmp.Or(os.Getenv("NODE_PATH"), modules))
	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("the lister does not work in release %s: %v\n%s", r.Version, err, output)
	}
	return made
}

// flatLayout maps today's paths to those of 0.1.0 and 0.2.0, in which internal/ and docs/ had no
// groups.
var flatLayout = strings.NewReplacer("internal/app/", "internal/", "internal/tools/", "internal/", "docs/reference/", "docs/")

// addLister replaces the lister in the source of a release with today's, and returns its directory.
func addLister(t *testing.T, source string) string {
	const lister = "internal/tools/apilist"
	inRelease := flatLayout.Replace
	if _, err := os.Stat(filepath.Join(source, "internal/app")); err == nil {
		inRelease = func(text string) string { return text }
	}
	dir := filepath.Join(source, inRelease(lister))
	files, err := filepath.Glob("../" + lister + "/*.*")
	if err := errors.Join(err, os.RemoveAll(dir), os.MkdirAll(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	for _, file := range append(files, "../internal/app/cli/commands.go") {
		to := filepath.Join(source, inRelease(strings.TrimPrefix(file, "../")))
		if err := os.WriteFile(to, []byte(inRelease(string(read(t, file)))), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return inRelease(lister)
}

func lines(t *testing.T, file string) []string {
	return strings.Split(strings.TrimSpace(string(read(t, file))), "\n")
}

func read(t *testing.T, file string) []byte {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Error(err)
	}
	return text
}
