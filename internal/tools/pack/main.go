// Command pack puts the programs that "make release" built into archives, and those for
// Linux into deb and rpm packages too. It runs in the root of the module:
//
//	pack [-nfpm PROGRAM] FOLDER OS/ARCH...
//
// What it writes depends on the programs and the sources alone, not on the time, the user
// or the umask. The names begin with "holdfast_" and have a file of checksums of their own,
// because scripts take "holdfast-*" and each line of SHA256SUMS for a bare program.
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
	nfpm := flag.String("nfpm", "", "the `program` that makes deb and rpm packages (default: make none)")
	flag.Parse()
	if flag.NArg() < 2 {
		log.Fatal("usage: pack [-nfpm PROGRAM] FOLDER OS/ARCH...")
	}
	if err := pack(os.DirFS("."), *nfpm, flag.Arg(0), flag.Args()[1:]); err != nil {
		log.Fatal("pack: ", err)
	}
}

// pack reads the programs in the folder dist, and writes beside them.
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
		made := map[string][]byte{}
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

// build is the program for one platform.
type build struct {
	os, arch string
	program  []byte
	// version is what "holdfast version" shows, and time that of the commit.
	version string
	time    time.Time
}

// name has no version, like that of the bare program, so that instructions stay true.
func (b *build) name() string { return "holdfast_" + b.os + "_" + b.arch }

// exe is the suffix of programs.
func (b *build) exe() string {
	if b.os == "windows" {
		return ".exe"
	}
	return ""
}

func readBuild(dist, platform string) (*build, error) {
	// Sources without git have neither version nor time. zip knows no year before 1980.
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
	b.program, err = os.ReadFile(path)
	return b, err
}
