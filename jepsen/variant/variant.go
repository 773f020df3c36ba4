// Package variant builds Holdfast with a few source edits, for example to remove a safeguard or to
// simulate the next release. The edits go into a build overlay, so the source tree is not modified.
package variant

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Edit replaces text that occurs exactly once in a file. An empty Old creates the file.
type Edit struct {
	// File is a slash-separated path relative to the module root, or an absolute path.
	File     string
	Old, New string
}

// Overlay applies the edits in order; several may target the same file. It writes the edited files
// into the empty directory dir, and returns the flag that makes go build, go test and go vet use
// them instead of the originals. The working directory must be inside the module.
func Overlay(dir string, edits []Edit) (flag string, err error) {
	module, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOMOD: %w", err)
	}
	root := filepath.Dir(strings.TrimSpace(string(module)))
	if dir, err = filepath.Abs(dir); err != nil {
		return "", err
	}
	var overlay struct{ Replace map[string]string }
	overlay.Replace = make(map[string]string)
	for _, edit := range edits {
		source, edited := filepath.Join(root, edit.File), filepath.Join(dir, edit.File)
		if filepath.IsAbs(edit.File) {
			source = edit.File
		}
		from := source
		if overlay.Replace[source] != "" {
			from = edited
		}
		if err := edit.apply(from, edited); err != nil {
			return "", err
		}
		overlay.Replace[source] = edited
	}
	list, err := json.Marshal(overlay)
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return "-overlay=" + path, os.WriteFile(path, list, 0o600)
}

// apply writes the edited text of one file to another path.
func (e Edit) apply(from, to string) error {
	text, err := os.ReadFile(from)
	switch {
	case e.Old == "" && err == nil:
		return fmt.Errorf("%s exists: set Old to the text to replace", e.File)
	case e.Old == "" && errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	default:
		if n := strings.Count(string(text), e.Old); n != 1 {
			return fmt.Errorf("%s has this text %d times, want exactly once:\n%s", e.File, n, e.Old)
		}
	}
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	return os.WriteFile(to, []byte(strings.Replace(string(text), e.Old, e.New, 1)), 0o600)
}
