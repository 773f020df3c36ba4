package rules

import (
	"crypto/sha256"
	"encoding/hex"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// WakeID is "wake:" and the SHA-256, in lowercase hex, of the canonical text of
// [target scope id, dedupe key]. Process and sequence are not part of it,
// unless the dedupe key contains them. Spec 2.4, 4.6.
func WakeID(target registry.SessionScope, dedupeKey string) string {
	var room [512]byte
	text := append(room[:0], '[')
	text = append(jsontext.AppendString(text, target.ScopeID()), ',')
	text = append(jsontext.AppendString(text, dedupeKey), ']')
	digest := sha256.Sum256(text)
	return "wake:" + hex.EncodeToString(digest[:])
}
