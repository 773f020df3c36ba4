package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"

	"github.com/holdfast-registry/holdfast/internal/app/cli"
)

// file is an artifact or an entry of one. In an archive, its path is relative to /usr/local, where
// shells, man and systemd find it.
type file struct {
	path    string
	content []byte
}

func (f file) mode() fs.FileMode {
	if path.Base(path.Dir(f.path)) == "bin" {
		return 0o755
	}
	return 0o644
}

const (
	docDir  = "share/doc/holdfast"
	unitDir = "lib/systemd/system"
)

// files returns the contents of a build's archive.
func (b *build) files(source fs.FS) ([]file, error) {
	files := []file{{"bin/holdfast" + b.exe(), b.binary}, {docDir + "/THIRD_PARTY_LICENSES", b.licenses}}
	copied := [][2]string{{"LICENSE", docDir}, {"deploy/holdfast.yaml", docDir}}
	if b.os == "linux" {
		for _, unit := range []string{"holdfast.service", "holdfast-archive.service", "holdfast-outbox@.service", "holdfast-backup.service", "holdfast-backup.timer"} {
			copied = append(copied, [2]string{"deploy/" + unit, unitDir})
		}
	}
	for _, c := range copied {
		content, err := fs.ReadFile(source, c[0])
		if err != nil {
			return nil, err
		}
		files = append(files, file{path.Join(c[1], path.Base(c[0])), content})
	}
	for _, c := range [][2]string{
		{"bash", "share/bash-completion/completions/holdfast"},
		{"fish", "share/fish/vendor_completions.d/holdfast.fish"},
		{"powershell", "share/powershell/holdfast.ps1"},
		{"zsh", "share/zsh/site-functions/_holdfast"},
	} {
		var script bytes.Buffer
		if err := cli.WriteCompletion(c[0], &script); err != nil {
			return nil, err
		}
		files = append(files, file{c[1], script.Bytes()})
	}
	if b.os != "windows" {
		for _, page := range manPages(b, cli.Commands()) {
			files = append(files, file{"share/man/man1/" + page.path + ".gz", gzipped(page.content)})
		}
	}
	return files, nil
}

// gzipped uses the best compression, which Debian requires of documents.
func gzipped(content []byte) []byte { return gzippedAt(gzip.BestCompression, content) }

func gzippedAt(level int, content []byte) []byte {
	var out bytes.Buffer
	// Neither a valid level nor a write to a buffer can fail.
	w, _ := gzip.NewWriterLevel(&out, level)
	_, _ = w.Write(content)
	_ = w.Close()
	return out.Bytes()
}

func tarOf(b *build, files []file) ([]byte, error) { return tarBelow(b.name()+"/", b, files) }

// tarBelow writes no directory entries, because tar would apply their modes and owners to the
// existing directories in /usr/local.
func tarBelow(prefix string, b *build, files []file) ([]byte, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, f := range files {
		header := tar.Header{Name: prefix + f.path, Mode: int64(f.mode()), Size: int64(len(f.content)), ModTime: b.time}
		if err := w.WriteHeader(&header); err != nil {
			return nil, err
		}
		if _, err := w.Write(f.content); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	// The best compression takes several times as long for a binary, and saves less than 1 %.
	return gzippedAt(gzip.DefaultCompression, out.Bytes()), err
}

func zipOf(b *build, files []file) ([]byte, error) { return zipBelow(b.name()+"/", b, files) }

func zipBelow(prefix string, b *build, files []file) ([]byte, error) {
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for _, f := range files {
		header := zip.FileHeader{Name: prefix + f.path, Method: zip.Deflate, Modified: b.time}
		header.SetMode(f.mode())
		entry, err := w.CreateHeader(&header)
		if err != nil {
			return nil, err
		}
		if _, err := entry.Write(f.content); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return withoutDataDescriptors(out.Bytes())
}

// withoutDataDescriptors moves the size and checksum of each file in a zip archive to its header.
// [zip.Writer.CreateHeader] puts them after the data, and PyPI rejects a wheel that has them there.
func withoutDataDescriptors(archive []byte) ([]byte, error) {
	const hasDataDescriptor = 0x8
	r, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for _, f := range r.File {
		f.Flags &^= hasDataDescriptor
		if err := w.Copy(f); err != nil {
			return nil, err
		}
	}
	err = w.Close()
	return out.Bytes(), err
}

// packageOf builds a deb or rpm by running nfpm on files and the contents of deploy/package.
func packageOf(b *build, files []file, source fs.FS, nfpm, format string) ([]byte, error) {
	dir, err := os.MkdirTemp("", "holdfast-pack-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	recipe, err := fs.Sub(source, "deploy/package")
	if err != nil {
		return nil, err
	}
	if err := os.CopyFS(dir, recipe); err != nil {
		return nil, err
	}
	for _, f := range append(files, debianChangelog(b)) {
		if path.Dir(f.path) == unitDir {
			f.content = bytes.ReplaceAll(f.content, []byte("/usr/local/bin/"), []byte("/usr/bin/"))
		}
		to := filepath.Join(dir, f.path)
		if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, f.content, f.mode()), os.Chmod(to, f.mode())); err != nil {
			return nil, err
		}
	}
	command := exec.Command(nfpm, "package", "--target", "made."+format)
	command.Dir, command.Stderr = dir, os.Stderr
	command.Env = append(os.Environ(), "ARCH="+b.arch, "VERSION="+b.version, "MAINTAINER="+maintainer, fmt.Sprint("SOURCE_DATE_EPOCH=", b.time.Unix()))
	if err := command.Run(); err != nil {
		return nil, fmt.Errorf("build %s package: %w", format, err)
	}
	return os.ReadFile(filepath.Join(dir, "made."+format))
}
