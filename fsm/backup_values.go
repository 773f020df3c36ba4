package fsm

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file includes large values in a backup. Each is a frameObject with its row, and then its bytes in
// frames of the type frameObjectPart. Readers skip a value whose bytes are incomplete.

// firstObjectFormat is the first format whose readers know these frames.
const firstObjectFormat = 8

// ValueOpener opens the object of a large value. It or its reader fails with Corrupt, before the last byte,
// if the store has lost or changed the object.
type ValueOpener func(Value) (io.ReadCloser, error)

// IncludeValues makes the snapshot write the large values of its processes too, if its format allows that.
// It must be called before the snapshot is written, and does nothing between a state and a caller of the
// previous release.
func (s *Snapshot) IncludeValues(open ValueOpener, readsFormat uint32) {
	if max(s.frozen.Format, readsFormat) >= firstObjectFormat {
		s.openValue = open
	}
}

// CheckValues returns Corrupt if the written snapshot lacks a value that it should include.
func (s *Snapshot) CheckValues() error {
	if len(s.lacking) == 0 {
		return nil
	}
	first := s.lacking[0]
	why := fmt.Sprintf("the node has lost them: restore the object %s, or delete its job `%s`", first.Key(), first.ProcessID)
	if s.frozen.Format < firstObjectFormat {
		why = "its storage format is too old: copy the node's directory `values` with `holdfast value-store copy`, or start the node without --hold-format"
	}
	return registry.Errorf(registry.CodeCorrupt, registry.Fields{Field: rules.FieldValueStore}, "the backup lacks %d of the large values, because %s", len(s.lacking), why)
}

func (s *Snapshot) writeValues(f *frameWriter) {
	s.frozen.values.Scan(func(_ string, row *Value) bool {
		if row.ProcessID != "" && (s.frozen.Format < firstObjectFormat || !s.writeValue(f, row)) {
			s.lacking = append(s.lacking, *row)
		}
		return f.err == nil
	})
}

// writeValue reports whether the value is complete.
func (s *Snapshot) writeValue(f *frameWriter, row *Value) bool {
	object, err := s.openValue(*row)
	if err == nil {
		defer object.Close()
		f.write(frameObject, row)
		_, err = io.Copy(partWriter{f, frameObjectPart}, object)
	}
	if f.err == nil && registry.CodeOf(err) != registry.CodeCorrupt {
		f.err = err
	}
	return err == nil
}

// objectReader joins and verifies the values in a backup.
type objectReader struct {
	summary *Summary
	receive func(Value, []byte) error
	row     Value
	data    []byte
}

func (o *objectReader) begin(payload []byte) error {
	o.row, o.data = Value{}, o.data[:0]
	return decodeMsgpack(payload, &o.row)
}

func (o *objectReader) add(part []byte) error {
	o.data = append(o.data, part...)
	switch size := uint64(len(o.data)); {
	case len(part) == 0 || size > o.row.Size:
		return errors.New("a part that belongs to no large value")
	case size < o.row.Size:
		return nil
	}
	if hash := sha256.Sum256(o.data); hex.EncodeToString(hash[:]) != o.row.SHA256 {
		return fmt.Errorf("the large value %s has the wrong SHA-256", o.row.Key())
	}
	o.summary.IncludedValues++
	return o.receive(o.row, o.data)
}
