//go:build slow

package main

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestTheArchivesOfAllSystems uses the test binary in place of each release binary.
func TestTheArchivesOfAllSystems(t *testing.T) {
	t.Parallel()
	const unit, page = "lib/systemd/system/holdfast-backup.timer", "share/man/man1/holdfast-process-wait-set.1.gz"
	for _, c := range []struct {
		platform, program, archive string
		has, lacks                 []string
	}{
		{"linux/arm64", "holdfast-linux-arm64", "holdfast_linux_arm64.tar.gz", []string{"bin/holdfast", unit, page}, nil},
		{"darwin/arm64", "holdfast-darwin-arm64", "holdfast_darwin_arm64.tar.gz", []string{"bin/holdfast", page, "share/zsh/site-functions/_holdfast"}, []string{unit}},
		{"windows/amd64", "holdfast-windows-amd64.exe", "holdfast_windows_amd64.zip", []string{"bin/holdfast.exe", "share/powershell/holdfast.ps1"}, []string{unit, page}},
	} {
		t.Run(c.platform, func(t *testing.T) {
			dist := t.TempDir()
			if err := os.WriteFile(filepath.Join(dist, c.program), must(os.ReadFile(must(os.Executable()))), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := pack(os.DirFS(root), "", dist, []string{c.platform}); err != nil {
				t.Fatal(err)
			}
			archive := must(os.ReadFile(filepath.Join(dist, c.archive)))
			if sums := must(os.ReadFile(filepath.Join(dist, "SHA256SUMS.packages"))); string(sums) != fmt.Sprintf("%x  %s\n", sha256.Sum256(archive), c.archive) {
				t.Errorf("the checksums are %s", sums)
			}
			folder, _, _ := strings.Cut(c.archive, ".")
			names := entries(t, archive)
			for _, name := range append(c.has, "share/doc/holdfast/LICENSE", "share/doc/holdfast/holdfast.yaml") {
				if !slices.Contains(names, folder+"/"+name) {
					t.Errorf("%s is missing", name)
				}
			}
			for _, name := range c.lacks {
				if slices.Contains(names, folder+"/"+name) {
					t.Errorf("%s is of no use there", name)
				}
			}
		})
	}
}
