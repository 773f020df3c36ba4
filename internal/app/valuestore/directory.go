package valuestore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/fsync"
	"github.com/holdfast-registry/holdfast/internal/core/oserror"
)

const (
	// tempDir holds the files that are being written. No key starts with a dot.
	tempDir = ".tmp"
	// staleAfter is how long after its last write a temporary file counts as left by a crash. Other
	// nodes may share the directory, so a file's mere existence does not show that.
	staleAfter = time.Hour
)

// A directory stores each object as a file below an absolute path.
type directory string

func (d directory) String() string { return string(d) }

func (d directory) path(key string) string {
	return filepath.Join(string(d), filepath.FromSlash(key))
}

// failed does not wrap err, which may be [fs.ErrNotExist] for something other than the object.
func (d directory) failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("value store %s: %v; check that the directory is mounted, has free space and belongs to this user", d, err)
}

// IsDirectory reports whether a store is a directory. Its String method then returns the path.
func IsDirectory(store Store) bool {
	_, ok := store.(directory)
	return ok
}

// CheckMounted returns an error if a store is a directory without the subdirectory of a cluster that has
// written to it. Nothing deletes that subdirectory, so this is an empty mount point or another directory.
func CheckMounted(store Store, clusterID string) error {
	d, ok := store.(directory)
	if !ok {
		return nil
	}
	_, err := os.Stat(d.path(clusterID))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s does not exist, although the cluster has stored values there: mount the directory, or create it if they are lost", d.path(clusterID))
	}
	return d.failed(err)
}

func (d directory) Put(ctx context.Context, key string, size int64, _ string, r io.Reader) error {
	if err := checkKey(key); err != nil {
		return err
	}
	src := &source{ctx: ctx, r: r, size: size}
	err := d.write(d.path(key), src)
	return cmp.Or(src.finish(), d.failed(err))
}

func (d directory) write(path string, r io.Reader) error {
	if err := makeDir(d.path(tempDir)); err != nil {
		return err
	}
	d.removeStale()
	file, err := os.CreateTemp(d.path(tempDir), "")
	if err != nil {
		return err
	}
	if _, err = io.Copy(file, r); err == nil {
		err = fsync.File(file)
	}
	if err = cmp.Or(err, file.Close()); err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	}
	if err == nil {
		err = replace(file.Name(), path)
	}
	if err != nil {
		os.Remove(file.Name())
		return err
	}
	// Sync every level: a concurrent Put may have created one without having synced it yet.
	for err == nil && path != string(d) {
		path = filepath.Dir(path)
		err = fsync.Dir(path)
	}
	return err
}

// replace is [os.Rename]. Windows cannot replace a file that is open, as by a concurrent Put of the
// same key, so there it tries for about two seconds.
func replace(from, to string) error {
	for tries := 1; ; tries++ {
		err := os.Rename(from, to)
		inUse := errors.Is(err, fs.ErrPermission) || oserror.Is(err, syscall.EBUSY)
		if runtime.GOOS != "windows" || !inUse || tries == 100 {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// removeStale ignores errors, because the next Put tries again.
func (d directory) removeStale() {
	entries, _ := os.ReadDir(d.path(tempDir))
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > staleAfter {
			os.Remove(filepath.Join(d.path(tempDir), entry.Name()))
		}
	}
}

func (d directory) Get(ctx context.Context, key string) (io.ReadCloser, error) {
	if err := cmp.Or(checkKey(key), ctx.Err()); err != nil {
		return nil, err
	}
	file, err := os.Open(d.path(key))
	if errors.Is(err, fs.ErrNotExist) {
		if _, err = os.Stat(string(d)); err == nil {
			return nil, fmt.Errorf("value store %s: %s: %w", d, key, fs.ErrNotExist)
		}
	}
	if err != nil {
		return nil, d.failed(err)
	}
	return file, nil
}

// Delete does not sync: an object that returns after a power loss is swept again.
func (d directory) Delete(ctx context.Context, key string) error {
	if err := cmp.Or(checkKey(key), ctx.Err()); err != nil {
		return err
	}
	if err := os.Remove(d.path(key)); !errors.Is(err, fs.ErrNotExist) {
		return d.failed(err)
	}
	return nil
}

func (d directory) List(ctx context.Context, prefix string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		err := fs.WalkDir(os.DirFS(string(d)), ".", func(key string, entry fs.DirEntry, err error) error {
			if err = cmp.Or(ctx.Err(), err); err == nil && key != "." {
				ours := checkKey(key) == nil && key != "lost+found"
				switch {
				case entry.IsDir():
					if !ours || !strings.HasPrefix(key, prefix) && !strings.HasPrefix(prefix, key+"/") {
						return fs.SkipDir
					}
				case ours && strings.HasPrefix(key, prefix):
					var info fs.FileInfo
					if info, err = entry.Info(); err == nil && !yield(Object{key, info.Size(), info.ModTime()}, nil) {
						return fs.SkipAll
					}
				}
			}
			if errors.Is(err, fs.ErrNotExist) { // not created yet, or deleted meanwhile
				return nil
			}
			return err
		})
		if err != nil {
			yield(Object{}, cmp.Or(ctx.Err(), d.failed(err)))
		}
	}
}

// makeDir is [os.MkdirAll], made durable.
func makeDir(path string) error {
	_, err := os.Stat(path)
	parent := filepath.Dir(path)
	if !errors.Is(err, fs.ErrNotExist) || parent == path {
		return err
	}
	if err := makeDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return fsync.Dir(parent)
}
