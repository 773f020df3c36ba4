package rehearsal

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/userinput"
	"github.com/holdfast-registry/holdfast/registry"
)

// ParseExport decodes the output of `holdfast job history ID --output json`. It rejects a history that
// cannot be replayed without its cluster.
func ParseExport(text []byte) (*journal.History, error) {
	h := new(journal.History)
	text, err := userinput.Decode(text)
	if err == nil {
		err = userinput.CheckUTF8(text)
	}
	if err == nil {
		err = json.Unmarshal(text, h)
	}
	if err == nil && h.Record.ID == "" {
		err = errors.New("it has no record")
	}
	if err != nil {
		return nil, fmt.Errorf("the history is not the output of `holdfast job history ID --output json`: %w", err)
	}
	hasLargeResult := func(child registry.ProcessRecord) bool { return child.LargeResult != nil }
	hasLargeStep := func(e registry.ProcessEvent) bool { return e.Large != nil && e.Semantics.Terminal == nil }
	hasLargeInput := h.Record.LargeInput != nil || h.FailedJob != nil && h.FailedJob.LargeInput != nil
	if hasLargeInput || slices.ContainsFunc(h.Events, hasLargeStep) || slices.ContainsFunc(h.Children, hasLargeResult) {
		return nil, fmt.Errorf("the history of job %q only refers to the job's large values: record a job whose inputs and results are under 1 MiB", h.Record.ID)
	}
	for i := range h.Events { // events may have been removed, for example to hide a secret
		h.Events[i].Sequence = uint64(i + 1)
	}
	return h, nil
}
