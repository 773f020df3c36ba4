// Package timeskip lets a development node skip from one timer to the next, so that a test of a
// three-day deadline takes milliseconds. See spec A3 and ADR 0049.
package timeskip

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// markerName is the file that marks a data directory whose clock has been ahead of real time.
const markerName = "time-skipping"

// ClaimDataDir marks the data directory of a node that skips time, which must be new. It rejects a
// marked directory for any node.
func ClaimDataDir(dir string, skipsTime bool) error {
	marker := filepath.Join(dir, markerName)
	if _, err := os.Stat(marker); err == nil {
		return fmt.Errorf("data directory %s is from `holdfast dev --time-skipping`, so its times may be in the future: delete it, or use another", dir)
	}
	if !skipsTime {
		return nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(entries) > 0 {
		return fmt.Errorf("only a new cluster can skip time, but data directory %s is not empty: omit --data-dir, or use another", dir)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(marker, nil, 0o600)
}
