//go:build slow

package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/spf13/cobra"
)

const root = "../../.."

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// entries returns the names in an archive, and checks that no timestamp is the build time.
func entries(t *testing.T, archive []byte) (names []string) {
	add := func(name string, year int) {
		names = append(names, name)
		if year != 2000 {
			t.Fatalf("%s is of the year %d", name, year)
		}
	}
	if bytes.HasPrefix(archive, []byte("PK")) {
		for _, f := range must(zip.NewReader(bytes.NewReader(archive), int64(len(archive)))).File {
			add(f.Name, f.Modified.UTC().Year())
		}
		return names
	}
	for r := tar.NewReader(must(gzip.NewReader(bytes.NewReader(archive)))); ; {
		header, err := r.Next()
		if err == io.EOF {
			return names
		}
		add(must(header, err).Name, header.ModTime.UTC().Year())
	}
}

func TestAManPageSaysWhatTheHelpSays(t *testing.T) {
	cmd := &cobra.Command{Use: "x ID", Short: "Do it", Long: "Reads\n.env files.\n\n  a  one\n  b  two", Example: `  x 'a' \`}
	cmd.Flags().Int("tries", 3, "how many `times`")
	cmd.Flags().Bool("secret", false, "")
	cmd.Flag("secret").Hidden = true
	page := string(manPages(&build{}, cmd)[0].content)
	for _, want := range []string{`x \- Do it`, `\&x ID [flags]`, `\&.env files.`, ".nf\n\\&  a  one", `\fB\-\-tries times\fR`, `\&how many times (default 3)`, `\&  x \(aqa\(aq \e`} {
		if !strings.Contains(page, "\n"+want+"\n") || strings.Contains(page, "secret") {
			t.Errorf("no line %q, or a hidden flag, in\n%s", want, page)
		}
	}
}

func TestManPagesAreCompressedAsDebianRequires(t *testing.T) {
	const extraFlags, bestCompression = 8, 2 // RFC 1952, section 2.3.1
	if header := gzipped(nil); header[extraFlags] != bestCompression {
		t.Errorf("the gzip header is %x", header)
	}
}

func TestAModuleWithoutALicenseIsNotReleased(t *testing.T) {
	module := fstest.MapFS{"license.go": {}, "internal/copied/LICENSE-MIT": {Data: []byte("inner")}, "testdata/LICENSE": {}}
	if err := appendLegalFiles(new(bytes.Buffer), module); err == nil {
		t.Error("the license of a subdirectory was taken for the module's")
	}
	module["COPYING.txt"] = &fstest.MapFile{Data: []byte("outer\n")}
	var out bytes.Buffer
	if err := appendLegalFiles(&out, module); err != nil || out.String() != "\n--- COPYING.txt ---\n\nouter\n\n--- internal/copied/LICENSE-MIT ---\n\ninner\n" {
		t.Errorf("%v:\n%s", err, &out)
	}
}

// TestTheArchivesOfAllSystems uses the test binary in place of each release binary.
func TestTheArchivesOfAllSystems(t *testing.T) {
	t.Parallel()
	const unit, page = "lib/systemd/system/holdfast-backup.timer", "share/man/man1/holdfast-process-wait-set.1.gz"
	for _, c := range []struct {
		platform, program, archive string
		has, lacks                 []string
	}{
		{"linux/arm64", "holdfast-linux-arm64", "holdfast_linux_arm64.tar.gz", []string{"bin/holdfast", unit, "lib/systemd/system/holdfast-archive.service", "lib/systemd/system/holdfast-outbox@.service", page}, nil},
		{"darwin/arm64", "holdfast-darwin-arm64", "holdfast_darwin_arm64.tar.gz", []string{"bin/holdfast", page, "share/zsh/site-functions/_holdfast"}, []string{unit}},
		{"windows/amd64", "holdfast-windows-amd64.exe", "holdfast_windows_amd64.zip", []string{"bin/holdfast.exe", "share/powershell/holdfast.ps1"}, []string{unit, page}},
	} {
		t.Run(c.platform, func(t *testing.T) {
			dist := t.TempDir()
			if err := os.WriteFile(filepath.Join(dist, c.program), must(os.ReadFile(must(os.Executable()))), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := pack(os.DirFS(root), options{}, dist, []string{c.platform}); err != nil {
				t.Fatal(err)
			}
			archive := must(os.ReadFile(filepath.Join(dist, c.archive)))
			folder, _, _ := strings.Cut(c.archive, ".")
			licenses := must(os.ReadFile(filepath.Join(dist, folder+".licenses.txt")))
			sbom := must(os.ReadFile(filepath.Join(dist, folder+".cdx.json")))
			if sums := must(os.ReadFile(filepath.Join(dist, "SHA256SUMS.packages"))); string(sums) !=
				fmt.Sprintf("%x  %s.cdx.json\n%x  %s.licenses.txt\n%x  %s\n", sha256.Sum256(sbom), folder, sha256.Sum256(licenses), folder, sha256.Sum256(archive), c.archive) {
				t.Errorf("the checksums are %s", sums)
			}
			for _, want := range []string{"Mozilla Public License", "go mod download github.com/hashicorp/raft@v", "The Go Authors", "--- NOTICE ---", "The Prometheus Authors"} {
				if !bytes.Contains(licenses, []byte(want)) {
					t.Errorf("the licenses lack %q", want)
				}
			}
			names := entries(t, archive)
			for _, name := range append(c.has, "share/doc/holdfast/LICENSE", "share/doc/holdfast/THIRD_PARTY_LICENSES", "share/doc/holdfast/holdfast.yaml") {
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
