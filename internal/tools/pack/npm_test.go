//go:build slow

package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// readTarball returns the manifest of an npm package, and the mode and name of each file.
func readTarball(t *testing.T, tarball file) (manifest npmManifest, files []string) {
	t.Helper()
	entries(t, tarball.content)
	archive := tar.NewReader(must(gzip.NewReader(bytes.NewReader(tarball.content))))
	for {
		header, err := archive.Next()
		if err == io.EOF {
			return manifest, files
		}
		files = append(files, fmt.Sprintf("%o %s", must(header, err).Mode, header.Name))
		if header.Name == "package/package.json" {
			if err := json.NewDecoder(archive).Decode(&manifest); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func buildsFor(platforms ...string) (builds []*build) {
	for _, platform := range platforms {
		b := &build{version: "v1.2.3-rc.1", time: time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)}
		b.os, b.arch, _ = strings.Cut(platform, "/")
		builds = append(builds, b)
	}
	return builds
}

func TestNPMPackages_Contents(t *testing.T) {
	made := must(npmPackages(buildsFor("linux/arm64", "plan9/386", "windows/amd64"), os.DirFS(root), false))
	wanted := []struct {
		path, name, platform string
		files                []string
	}{
		{"holdfast_server_linux_arm64.tgz", "holdfast-server-linux-arm64", "linux arm64", []string{"755 package/bin/holdfast", "644 package/THIRD_PARTY_LICENSES"}},
		{"holdfast_server_win32_x64.tgz", "holdfast-server-win32-x64", "win32 x64", []string{"755 package/bin/holdfast.exe", "644 package/THIRD_PARTY_LICENSES"}},
		{"holdfast_server.tgz", "holdfast-server", "", []string{"644 package/index.cjs", "644 package/index.d.cts", "755 package/bin/holdfast.cjs"}},
	}
	if len(made) != len(wanted) {
		t.Fatalf("got %d packages, want %d", len(made), len(wanted))
	}
	for i, want := range wanted {
		manifest, files := readTarball(t, made[i])
		platform := strings.Join(slices.Concat(manifest.OS, manifest.CPU), " ")
		if made[i].path != want.path || manifest.Name != want.name || manifest.Version != "1.2.3-rc.1" || platform != want.platform {
			t.Errorf("%s has the manifest %+v, want %+v", made[i].path, manifest, want)
		}
		if !slices.Equal(files, append(want.files, "644 package/package.json", "644 package/LICENSE", "644 package/README.md")) {
			t.Errorf("%s has the files %q", made[i].path, files)
		}
	}
}

func TestNPMPackages_LauncherDependsOnlyOnHeldNames(t *testing.T) {
	for held, want := range map[bool]map[string]string{
		false: nil,
		true:  {"holdfast-server-linux-x64": "1.2.3-rc.1", "holdfast-server-darwin-arm64": "1.2.3-rc.1"},
	} {
		made := must(npmPackages(buildsFor("linux/amd64", "darwin/arm64"), os.DirFS(root), held))
		launcher, _ := readTarball(t, made[len(made)-1])
		if !maps.Equal(launcher.OptionalDependencies, want) {
			t.Errorf("names held: %t; the launcher depends on %v, want %v", held, launcher.OptionalDependencies, want)
		}
	}
}
