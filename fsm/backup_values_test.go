package fsm

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"maps"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// backedUpValues has the inputs by the IDs of their jobs and values. One takes several frames.
var backedUpValues = map[string]string{"a": strings.Repeat("a", 3*wrappedPartBytes+1), "b": "bbb"}

func newBackupRig(t *testing.T, format uint32) *rig {
	r := newRigAt(t, format)
	for id, data := range backedUpValues {
		value := rules.DescribeValue([]byte(data))
		r.must(&BeginUpload{ID: id, Secret: "secret", Size: value.Size, SHA256: value.SHA256})
		value.Receipt = id + ".secret"
		r.must(withInput(id, &value))
	}
	r.upload("unused")
	return r
}

// backupWithValues reads the value "a" from a, unless that is nil.
func (r *rig) backupWithValues(readsFormat uint32, a io.Reader) ([]byte, error) {
	snapshot := r.m.Snapshot()
	snapshot.IncludeValues(func(value Value) (io.ReadCloser, error) {
		if value.ID == "a" && a != nil {
			return io.NopCloser(a), nil
		}
		return io.NopCloser(strings.NewReader(backedUpValues[value.ID])), nil
	}, readsFormat)
	var file bytes.Buffer
	err := snapshot.WriteBackup(&file, readsFormat)
	return file.Bytes(), cmp.Or(err, snapshot.CheckValues())
}

func valuesIn(file []byte) (map[string]string, Summary, error) {
	found := make(map[string]string)
	summary, err := ReadValues(bytes.NewReader(file), func(value Value, data []byte) error {
		found[value.ID] = string(data)
		return nil
	})
	return found, summary, err
}

func TestBackup_IncludesLargeValues(t *testing.T) {
	r := newBackupRig(t, firstObjectFormat)
	for _, readsFormat := range []uint32{OldestServedFormat, NewestFormat} {
		file, err := r.backupWithValues(readsFormat, nil)
		want(t, "the error of the backup", err, nil)
		found, summary, err := valuesIn(file)
		if err != nil || !maps.Equal(found, backedUpValues) || summary.IncludedValues != 2 {
			t.Errorf("a caller of format %d got %d values: %+v, %v", readsFormat, len(found), summary, err)
		}
		want(t, "hash of the restored state", hashOfSnapshot(t, restored(t, file).Snapshot()), r.hash())
	}
}

func TestBackup_OfTheOlderFormatIsThePlainSnapshot(t *testing.T) {
	r := newBackupRig(t, firstObjectFormat-1)
	for readsFormat, incomplete := range map[uint32]bool{OldestServedFormat: false, NewestFormat: true} {
		file, err := r.backupWithValues(readsFormat, nil)
		want(t, "the previous release reads the backup", bytes.Equal(file, write(t, r.m.Snapshot())), true)
		want(t, "the caller is told that values are lacking", err != nil && strings.Contains(err.Error(), "lacks 2 of"), incomplete)
	}
}

func TestBackup_WithADamagedValue(t *testing.T) {
	r := newBackupRig(t, firstObjectFormat)
	failing := func(err error) io.Reader { return io.MultiReader(strings.NewReader("aaa"), iotest.ErrReader(err)) }

	t.Run("a lost one is reported", func(t *testing.T) {
		file, err := r.backupWithValues(NewestFormat, failing(&registry.Error{Code: registry.CodeCorrupt}))
		if registry.CodeOf(err) != registry.CodeCorrupt || !strings.Contains(err.Error(), "job `a`") {
			t.Errorf("the error of the backup is %v", err)
		}
		found, summary, err := valuesIn(file)
		if err != nil || len(found) != 1 || found["b"] != "bbb" {
			t.Errorf("found %.20q: %+v, %v", found, summary, err)
		}
	})
	t.Run("an unavailable store fails the backup", func(t *testing.T) {
		if _, err := r.backupWithValues(NewestFormat, failing(io.ErrClosedPipe)); !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("got %v", err)
		}
	})
	t.Run("a reader rejects other bytes", func(t *testing.T) {
		for _, data := range []string{strings.ToUpper(backedUpValues["a"]), backedUpValues["a"] + "a"} {
			file, _ := r.backupWithValues(NewestFormat, strings.NewReader(data))
			if found, _, err := valuesIn(file); err == nil || len(found) > 0 {
				t.Errorf("found %d values: %v", len(found), err)
			}
		}
	})
}

func TestRecovery_VoidsReceipts(t *testing.T) {
	r := newRigAt(t, NewestFormat)
	receipt := r.upload("unused")
	want(t, "a receipt of the lost cluster is rejected", r.recovered().do(withInput("job", receipt)).Refusal != nil, true)
}
