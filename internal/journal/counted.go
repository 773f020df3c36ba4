package journal

import "github.com/holdfast-registry/holdfast/registry"

// Usage is what deprecated calls consumed inside a step.
type Usage struct {
	// Steps counts successes by name, and Signals lists ordinals by name.
	Steps   map[string]uint64   `json:"steps,omitempty"`
	Signals map[string][]uint64 `json:"signals,omitempty"`
}

// FailedCall records consecutive calls of a counted step that failed in the same way.
type FailedCall struct {
	Count uint64 `json:"count"`
	// Chain has the error first, then the errors that it wraps.
	Chain []Link `json:"chain,omitempty"`
	Used  *Usage `json:"used,omitempty"`
}

// Link is one error in a chain.
type Link struct {
	Type   string        `json:"type"`
	Text   string        `json:"text"`
	Fields registry.JSON `json:"fields,omitempty"`
}
