package journal

import (
	"bytes"
	"encoding/json"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Settlement is the part of an entry that charges a run of a step, and ends its permit. Spec 13.5.
type Settlement struct {
	// Run is the number of the permit, or 0 if the entry ends none.
	Run   uint64 `json:"run,omitempty"`
	Usage Units  `json:"usage,omitempty"`
	// Once marks the outcome of an at-most-once step that may have started.
	Once  bool      `json:"once,omitempty"`
	Pause *KeyPause `json:"pause,omitempty"`
	// Step is the path of a release, and Unused means that its function never started.
	Step   Path `json:"step,omitempty"`
	Unused bool `json:"unused,omitempty"`
	// Suspended marks the release of a step inside which the job is about to be suspended.
	Suspended bool `json:"suspended,omitempty"`
}

// KeyPause asks to pause one of the limit keys of a step.
type KeyPause struct {
	Key string `json:"key"`
	Ms  uint64 `json:"ms"`
}

// Units are amounts in the form that entries store.
type Units map[string]uint64

// UnitsOf returns nil for an empty list.
func UnitsOf(amounts []registry.Amount) Units {
	if len(amounts) == 0 {
		return nil
	}
	units := make(Units, len(amounts))
	for _, amount := range amounts {
		units[amount.Unit] = amount.Value
	}
	return units
}

// Amounts returns the units as a sorted list.
func (u Units) Amounts() (amounts []registry.Amount) {
	for unit, value := range u {
		amounts = append(amounts, registry.Amount{Unit: unit, Value: value})
	}
	return rules.SortedAmounts(amounts)
}

// Release returns the note that settles a run which has no entry of its own.
func Release(path Path, fencingToken uint64, settlement Settlement) *Entry {
	settlement.Step, settlement.Once, settlement.Pause = path, false, nil
	return &Entry{Kind: KindReleased, FencingToken: fencingToken, Settlement: settlement}
}

// SettlementOf returns the entry of a step's event without its value, and with the step's path as Step. It
// returns nil if the entry settles nothing, and then usually does not decode it.
func SettlementOf(event *registry.ProcessEvent) *Entry {
	if !bytes.Contains(event.Payload, []byte(`"run":`)) && !bytes.Contains(event.Payload, []byte(`"usage":`)) && !bytes.Contains(event.Payload, []byte(`"pause":`)) {
		return nil
	}
	var entry struct {
		Kind  Kind
		Error *Error
		Settlement
	}
	if json.Unmarshal(event.Payload, &entry) != nil || entry.Run == 0 && len(entry.Usage) == 0 && entry.Pause == nil {
		return nil
	}
	switch prefix, _, rest := splitKey(event.ReplayKey); prefix {
	case keyCounted:
		entry.Step = Path("").Child(rest)
	case keyOutcome, keyRetry:
		entry.Step = Path(rest)
	}
	return &Entry{Kind: entry.Kind, Error: entry.Error, Settlement: entry.Settlement}
}
