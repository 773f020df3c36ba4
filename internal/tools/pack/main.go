// Command pack builds release archives from the binaries of "make release", plus deb and rpm
// packages for Linux. Run it from the module root:
//
//	pack [-nfpm BINARY] DIR OS/ARCH...
//
// The output is reproducible: it depends only on the binaries and the sources, not on the time,
// user or umask. Its file names start with "holdfast_" and have a separate checksum file, because
// scripts assume that "holdfast-*" and every line of SHA256SUMS is a bare binary.
package main

import (
	"crypto/sha256"
	"debug/buildinfo"
	"flag"
	"fmt"
	"io/fs"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

func main() {
	log.SetFlags(0)
	nfpm := flag.String("nfpm", "", "the nfpm `binary` that builds deb and rpm packages (default: build none)")
	flag.Parse()
	if flag.NArg() < 2 {
		log.Fatal("usage: pack [-nfpm BINARY] DIR OS/ARCH...")
	}
	if err := pack(os.DirFS("."), *nfpm, flag.Arg(0), flag.Args()[1:]); err != nil {
		log.Fatal("pack: ", err)
	}
}

// pack reads the binaries in dist, and writes the archives, packages and checksums there.
func pack(source fs.FS, nfpm, dist string, platforms []string) error {
	var sums []byte
	for _, platform := range platforms {
		b, err := readBuild(dist, platform)
		if err != nil {
			return err
		}
		files, err := b.files(source)
		if err != nil {
			return err
		}
		suffix, archive := ".tar.gz", tarOf
		if b.os == "windows" {
			suffix, archive = ".zip", zipOf
		}
		license, err := fs.ReadFile(source, "LICENSE")
		if err != nil {
			return err
		}
		// This file accompanies the bare binary, and goes into the container image.
		made := map[string][]byte{".licenses.txt": slices.Concat(license, []byte("\n"), b.licenses)}
		if made[suffix], err = archive(b, files); err != nil {
			return err
		}
		if b.os == "linux" && nfpm != "" {
			for _, format := range []string{"deb", "rpm"} {
				if made["."+format], err = packageOf(b, files, source, nfpm, format); err != nil {
					return err
				}
			}
		}
		for _, suffix := range slices.Sorted(maps.Keys(made)) {
			name := b.name() + suffix
			fmt.Println(filepath.Join(dist, name))
			if err := os.WriteFile(filepath.Join(dist, name), made[suffix], 0o644); err != nil {
				return err
			}
			sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(made[suffix]), name)
		}
	}
	return os.WriteFile(filepath.Join(dist, "SHA256SUMS.packages"), sums, 0o644)
}

// build is the binary for one platform.
type build struct {
	os, arch string
	binary   []byte
	// licenses are those of the third-party code in the binary.
	licenses []byte
	// version is what "holdfast version" prints, and time is the commit time.
	version string
	time    time.Time
}

// name omits the version, as the bare binary does, so that install instructions stay valid.
func (b *build) name() string { return "holdfast_" + b.os + "_" + b.arch }

// exe returns the file name suffix of executables.
func (b *build) exe() string {
	if b.os == "windows" {
		return ".exe"
	}
	return ""
}

func readBuild(dist, platform string) (*build, error) {
	// Defaults for a build outside git. The zip format cannot represent a year before 1980.
	b := &build{version: "v0.0.0-0", time: time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)}
	b.os, b.arch, _ = strings.Cut(platform, "/")
	path := filepath.Join(dist, "holdfast-"+b.os+"-"+b.arch+b.exe())
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if strings.HasPrefix(info.Main.Version, "v") {
		b.version = info.Main.Version
	}
	for _, setting := range info.Settings {
		if setting.Key == "vcs.time" {
			if b.time, err = time.Parse(time.RFC3339, setting.Value); err != nil {
				return nil, err
			}
		}
	}
	if b.licenses, err = thirdPartyLicenses(info); err != nil {
		return nil, err
	}
	b.binary, err = os.ReadFile(path)
	return b, err
}
