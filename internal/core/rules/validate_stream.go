package rules

import (
	"cmp"
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// ValidateStreamName checks the name of an output stream.
func ValidateStreamName(name string) error {
	return validateName("stream", name, registry.MaxStreamNameBytes)
}

// ValidateStreamWrites checks the arguments of WriteStreams.
func ValidateStreamWrites(writes []registry.StreamWrite) error {
	if err := ValidateCount("writes", len(writes), registry.MaxStreamWrites); err != nil {
		return err
	}
	for i := range writes {
		if err := validateStreamWrite(&writes[i]); err != nil {
			named := *registry.AsError(err)
			named.Message = fmt.Sprintf("writes[%d]: %s", i, named.Message)
			return &named
		}
	}
	return nil
}

func validateStreamWrite(w *registry.StreamWrite) error {
	err := cmp.Or(ValidateID("process_id", w.ProcessID), ValidateFence(&w.Fence), ValidateCount("texts", len(w.Texts), registry.MaxStreamWrites))
	if err == nil && w.Sequence == 0 {
		err = invalid("sequence", "sequence is 0: number the writes of an attempt from 1")
	}
	size := 0
	for _, t := range w.Texts {
		size += len(t.Text)
		err = cmp.Or(err, ValidateStreamName(t.Stream), validateName("source", t.Source, registry.MaxReplayKeyBytes), ValidateUTF8("text", t.Text))
		if err == nil && t.Text == "" {
			err = invalid("text", "text is empty")
		}
	}
	if err == nil && size > registry.MaxStreamWriteBytes {
		err = tooLarge("texts", "bytes", registry.MaxStreamWriteBytes, size)
	}
	return err
}

// ValidateStreamQuery checks the arguments of ReadStream, except for the form of the cursor.
func ValidateStreamQuery(q registry.StreamQuery) error {
	if q.WaitMs > registry.MaxClaimWaitMs {
		return invalid("wait_ms", "wait_ms is %d, and the limit is %d: call again to wait longer", q.WaitMs, registry.MaxClaimWaitMs)
	}
	return cmp.Or(ValidateID("process_id", q.ProcessID), ValidateStreamName(q.Stream), ValidateString("cursor", q.Cursor), ValidateString("token", q.Token))
}
