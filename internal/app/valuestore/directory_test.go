package valuestore

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestDirectory(t *testing.T) {
	root := filepath.Join(t.TempDir(), "new", "values")
	conformance(t, open(t, root))
	if left, err := os.ReadDir(filepath.Join(root, tempDir)); err != nil || len(left) > 0 {
		t.Errorf("temporary files: %v, %v", left, err)
	}
}

func TestAMissingDirectoryIsNotAMissingObject(t *testing.T) {
	root := filepath.Join(t.TempDir(), "unmounted")
	if _, err := open(t, root).Get(t.Context(), "c/u"); err == nil || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Get: %v", err)
	}
	if _, err := os.Stat(root); err == nil {
		t.Error("Open or Get created the directory")
	}
}

func TestPutRemovesStaleTemporaryFiles(t *testing.T) {
	root := t.TempDir()
	s := open(t, root)
	put(t, s, "c/1", "x")
	stale, active := filepath.Join(root, tempDir, "stale"), filepath.Join(root, tempDir, "active")
	err := errors.Join(os.WriteFile(stale, nil, 0o600), os.WriteFile(active, nil, 0o600),
		os.Chtimes(stale, time.Time{}, time.Now().Add(-2*staleAfter)))
	if err != nil {
		t.Fatal(err)
	}
	put(t, s, "c/2", "x")
	if left, _ := filepath.Glob(filepath.Join(root, tempDir, "*")); len(left) != 1 || left[0] != active {
		t.Errorf("temporary files: %v; want only the active one", left)
	}
	if all, err := sizes(t.Context(), s, ""); err != nil || len(all) != 2 {
		t.Errorf("List = %v, %v", all, err)
	}
}
