package fsm

import (
	"crypto/sha256"
	"crypto/subtle"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// maxStreamTokens limits the tokens of a stream. One more replaces the oldest, whose page renews it.
const maxStreamTokens = 256

// streamToken allows reading the stream that holds it.
type streamToken struct {
	Hash        [sha256.Size]byte `codec:"1"`
	Life        uint64            `codec:"2,omitempty"`
	ExpiresAtMs uint64            `codec:"3,omitempty"`
}

// CreateStreamToken is the command for spec 10.3. Hash is the SHA-256 of a secret that the leader
// generated.
type CreateStreamToken struct {
	ProcessID string            `codec:"1,omitempty"`
	Stream    string            `codec:"2,omitempty"`
	Hash      [sha256.Size]byte `codec:"3"`
	TTLMs     uint64            `codec:"4,omitempty"`
}

func (*CreateStreamToken) Kind() Kind            { return KindCreateStreamToken }
func (c *CreateStreamToken) processes() []string { return []string{c.ProcessID} }

func (c *CreateStreamToken) apply(s *state, _ Command) Result {
	p, ok := s.processes.Get(c.ProcessID)
	if !ok {
		return unknownProcess(c.ProcessID)
	}
	// Tokens for streams that were never written must not use up the job's own names.
	row, unwritten := s.streams.edit(p, c.Stream), len(s.streams.of(p.id))-len(s.streams.names(p.id))
	if _, exists := s.streams.rows.Get(row); !exists && unwritten >= registry.MaxStreamsPerProcess {
		return Result{Refusal: overLimit(registry.CodeTooLarge, registry.MaxStreamsPerProcess, uint64(unwritten)+1, registry.Fields{ProcessID: p.id, Field: "streams"})}
	}
	live := liveTokens(row.Tokens, s.ClockMs)
	row.Tokens = append(live[max(0, len(live)+1-maxStreamTokens):], streamToken{c.Hash, p.origin(), addClamped(s.ClockMs, c.TTLMs, 0)})
	s.streams.put(row)
	return Result{}
}

// liveTokens returns a new list without the tokens that have expired.
func liveTokens(tokens []streamToken, nowMs uint64) []streamToken {
	return slices.DeleteFunc(slices.Clone(tokens), func(t streamToken) bool { return t.ExpiresAtMs <= nowMs })
}

// tokenLife returns the generation that a secret may read, or 0.
func (r *stream) tokenLife(secret string, nowMs uint64) uint64 {
	hash := sha256.Sum256([]byte(secret))
	for _, t := range r.Tokens {
		if subtle.ConstantTimeCompare(t.Hash[:], hash[:]) == 1 && nowMs < t.ExpiresAtMs {
			return t.Life
		}
	}
	return 0
}
