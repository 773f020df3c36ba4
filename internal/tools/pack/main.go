// Command pack builds release archives and SBOMs from the binaries of "make release", plus deb and
// rpm packages for Linux, and wheels and npm packages of the binary. Run it from the module root:
//
//	pack [FLAG...] DIR OS/ARCH...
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

// options selects what to build. The zero value builds only the archives.
type options struct {
	nfpm, tag               string
	languages, npmNamesHeld bool
}

func main() {
	log.SetFlags(0)
	var o options
	flag.StringVar(&o.nfpm, "nfpm", "", "the nfpm `binary` that builds deb and rpm packages (default: build none)")
	flag.StringVar(&o.tag, "tag", "", "fail unless the binaries, the SDKs and the chart have the version of this git `tag`")
	flag.BoolVar(&o.languages, "languages", false, "build holdfast-server for Python and npm")
	flag.BoolVar(&o.npmNamesHeld, "npm-names-held", false, "let the npm launcher depend on its platform packages in the registry")
	flag.Parse()
	if flag.NArg() < 2 {
		log.Fatal("usage: pack [FLAG...] DIR OS/ARCH...")
	}
	if err := pack(os.DirFS("."), o, flag.Arg(0), flag.Args()[1:]); err != nil {
		log.Fatal("pack: ", err)
	}
}

// pack reads the binaries in dist, and writes the archives, packages and checksums there. The
// checksums include the SDK packages that dist already has.
func pack(source fs.FS, o options, dist string, platforms []string) error {
	var builds []*build
	for _, platform := range platforms {
		b, err := readBuild(dist, platform)
		if err != nil {
			return err
		}
		builds = append(builds, b)
	}
	if o.tag != "" {
		if err := checkTag(source, o.tag, builds); err != nil {
			return err
		}
	}
	made, err := artifacts(builds, source, o)
	if err != nil {
		return err
	}
	var names []string
	for _, f := range made {
		fmt.Println(filepath.Join(dist, f.path))
		if err := os.WriteFile(filepath.Join(dist, f.path), f.content, 0o644); err != nil {
			return err
		}
		names = append(names, f.path)
	}
	sdks, _ := fs.Glob(os.DirFS(dist), "holdfast_sdk*") // the pattern is valid
	var sums []byte
	for _, name := range append(names, sdks...) {
		content, err := os.ReadFile(filepath.Join(dist, name))
		if err != nil {
			return err
		}
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(content), name)
	}
	return os.WriteFile(filepath.Join(dist, "SHA256SUMS.packages"), sums, 0o644)
}

// artifacts returns the files to release, besides the bare binaries and the SDKs.
func artifacts(builds []*build, source fs.FS, o options) ([]file, error) {
	var made []file
	for _, b := range builds {
		archives, err := b.archives(source, o.nfpm)
		if err != nil {
			return nil, err
		}
		made = append(made, archives...)
	}
	if !o.languages {
		return made, nil
	}
	for _, b := range builds {
		if b.wheelTags() == nil {
			log.Printf("pack: no wheel or npm package is built for %s/%s", b.os, b.arch)
			continue
		}
		wheel, err := wheelOf(b, source)
		if err != nil {
			return nil, err
		}
		made = append(made, wheel)
	}
	tarballs, err := npmPackages(builds, source, o.npmNamesHeld)
	return append(made, tarballs...), err
}

func (b *build) archives(source fs.FS, nfpm string) ([]file, error) {
	files, err := b.files(source)
	if err != nil {
		return nil, err
	}
	suffix, archive := ".tar.gz", tarOf
	if b.os == "windows" {
		suffix, archive = ".zip", zipOf
	}
	license, err := fs.ReadFile(source, "LICENSE")
	if err != nil {
		return nil, err
	}
	// This file accompanies the bare binary, and goes into the container image.
	made := map[string][]byte{".licenses.txt": slices.Concat(license, []byte("\n"), b.licenses)}
	if made[".cdx.json"], err = sbomOf(b); err != nil {
		return nil, err
	}
	if made[suffix], err = archive(b, files); err != nil {
		return nil, err
	}
	if b.os == "linux" && nfpm != "" {
		for _, format := range []string{"deb", "rpm"} {
			if made["."+format], err = packageOf(b, files, source, nfpm, format); err != nil {
				return nil, err
			}
		}
	}
	var archives []file
	for _, suffix := range slices.Sorted(maps.Keys(made)) {
		archives = append(archives, file{b.name() + suffix, made[suffix]})
	}
	return archives, nil
}

// build is the binary for one platform.
type build struct {
	os, arch string
	binary   []byte
	info     *buildinfo.BuildInfo
	cgo      bool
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
	b.info = info
	if strings.HasPrefix(info.Main.Version, "v") {
		b.version = info.Main.Version
	}
	for _, setting := range info.Settings {
		b.cgo = b.cgo || setting.Key == "CGO_ENABLED" && setting.Value == "1"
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
