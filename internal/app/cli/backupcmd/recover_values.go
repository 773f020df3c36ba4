package backupcmd

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/cli/fileowner"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/valuestore"
)

// restoreValues writes the large values that a backup includes to the store.
func restoreValues(ctx context.Context, store valuestore.Store, backup string) error {
	if info, err := os.Stat(backup); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s cannot be read twice: copy it to a file", backup)
	}
	file, err := os.Open(backup)
	if err != nil {
		return err
	}
	defer file.Close()
	restore := func() error {
		_, err := fsm.ReadValues(file, func(value fsm.Value, data []byte) error {
			return store.Put(ctx, value.Key(), int64(value.Size), value.SHA256, bytes.NewReader(data))
		})
		return err
	}
	if dir, ok := storeDirectory(store); ok {
		return fileowner.AsOwner(dir, restore)
	}
	return restore()
}

// createValueDirectories keeps a restored node from taking its store for unmounted, and rejecting all uploads,
// if the backup has no value of a cluster that the state refers to.
func createValueDirectories(store string, old *cluster.OldState) error {
	values := old.Values()
	old.Read(func(v fsm.View) { values = append(values, v.UnownedValues(math.MaxUint64, math.MaxInt)...) })
	for _, value := range values {
		if err := os.MkdirAll(filepath.Join(store, value.ClusterID), 0o700); err != nil {
			return err
		}
	}
	return nil
}

// valueCheck compares the large values of a recovered state with a value store.
type valueCheck struct {
	Store string `json:"store"`
	Total int    `json:"total"`
	// Missing includes objects of the wrong size.
	Missing []missingValue `json:"missing,omitempty"`
	// Error is why the store could not be listed. That must not hold up a recovery.
	Error string `json:"error,omitempty"`
}

type missingValue struct {
	ProcessID string `json:"process_id"`
	Key       string `json:"key"`
	Size      uint64 `json:"size"`
}

// checkValues returns nil, without using the store, if there are no values.
func checkValues(ctx context.Context, store valuestore.Store, values []fsm.Value) *valueCheck {
	if len(values) == 0 {
		return nil
	}
	check := &valueCheck{Store: store.String(), Total: len(values)}
	sizes, err := objectSizes(ctx, store)
	if err != nil {
		check.Error = err.Error()
		return check
	}
	for _, value := range values {
		if sizes[value.Key()] != int64(value.Size) {
			check.Missing = append(check.Missing, missingValue{value.ProcessID, value.Key(), value.Size})
		}
	}
	return check
}

func (c *valueCheck) summary() string {
	switch len(c.Missing) {
	case 0:
		if c.Error != "" {
			return fmt.Sprintf("%d, which could not be checked: %s", c.Total, ui.OneLine(c.Error))
		}
		return fmt.Sprintf("%d, all in %s", c.Total, c.Store)
	case c.Total:
		return fmt.Sprintf("%d, none of them in %s; if they are elsewhere, start the node with that --value-store", c.Total, c.Store)
	}
	return fmt.Sprintf("%d, with %d missing from %s", c.Total, len(c.Missing), c.Store)
}

// maxShown keeps the rest of the text output in sight.
const maxShown = 100

func (c *valueCheck) rows(t *ui.Table) {
	t.Row("large values", c.summary())
	if len(c.Missing) == 0 {
		return
	}
	t.Line("")
	t.Line("Restore these objects to the value store, or their jobs cannot read them:")
	t.Row("JOB", "BYTES", "KEY")
	for _, value := range c.Missing[:min(len(c.Missing), maxShown)] {
		t.Row(value.ProcessID, ui.Number(value.Size), value.Key)
	}
	if more := len(c.Missing) - maxShown; more > 0 {
		t.Line(fmt.Sprintf("and %d more; to list all, recover from the same state into a scratch directory with --output json", more))
	}
}
