package rules

import (
	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// Payload is a validated event payload. Only [CheckPayload] creates one, so it never needs to be
// checked again.
type Payload struct {
	text registry.JSON
	hash [32]byte
}

// CheckPayload validates and hashes a payload in one pass. It returns the errors of
// [registry.CheckJSON] for the given field.
func CheckPayload(field, eventType string, text registry.JSON) (Payload, error) {
	if len(text) <= registry.MaxJSONBytes {
		if hash, err := jsontext.Hash(eventType, text, registry.MaxJSONDepth); err == nil {
			return Payload{text, hash}, nil
		}
	}
	return Payload{}, registry.CheckJSON(field, text)
}

// Text is the payload as it was sent.
func (p Payload) Text() registry.JSON { return p.text }

// Hash is the SHA-256 of the canonical text of [event_type, payload]. Two appends with
// the same replay key are the same event if it is equal. Spec 2.3, 5.12.
func (p Payload) Hash() [32]byte { return p.hash }
