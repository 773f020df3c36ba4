package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// maxTakeovers is how many takeovers the state retains.
const maxTakeovers = 1024

// ErrOtherHistory is returned for an entry from a leader whose state resulted from a different
// sequence of takeovers. That can happen even if all entries agree in index and term.
var ErrOtherHistory = errors.New("the leader's history has diverged from this node's")

// History is the sequence of leader takeovers that led to a state. A revision alone does not prove
// that a state contains a write, because a state that lost the write reuses its revision for
// another. So each takeover has a unique history ID, its Word. The pair of a write's revision and
// the history ID at that time occurs only in states that contain the write.
type History struct {
	// Takeovers lists the last 1,024 takeovers, oldest first. It is empty in storage format 1.
	Takeovers []TakeoverRow
	// Revision is the revision of the state.
	Revision uint64
}

// TakeoverRow records the log entry of a takeover and the revision before it. In a state upgraded
// from storage format 1, the first row is the upgrade.
type TakeoverRow struct {
	// Word is the history ID, which covers this takeover and all earlier ones. It is non-zero and
	// below 2^53.
	Word     uint64 `codec:"1,omitempty,format=2"`
	Term     uint64 `codec:"2,omitempty,format=2"`
	Index    uint64 `codec:"3,omitempty,format=2"`
	Revision uint64 `codec:"4,omitempty,format=2"`
	ClockMs  uint64 `codec:"5,omitempty,format=2"`
}

// Has reports whether the state contains the revision that another state had under the history ID
// word. The result is unknown for ID 0, which storage format 1 uses, and for takeovers that are too
// old to be retained.
func (h History) Has(revision, word uint64) (has, known bool) {
	if word == 0 || len(h.Takeovers) == 0 {
		return false, false
	}
	i := len(h.Takeovers) - 1 // recent IDs are the most common
	for i >= 0 && h.Takeovers[i].Word != word {
		i--
	}
	switch {
	case i < 0:
		return false, len(h.Takeovers) < maxTakeovers || revision > h.Takeovers[0].Revision
	case i == len(h.Takeovers)-1:
		return revision <= h.Revision, true
	default:
		return revision <= h.Takeovers[i+1].Revision, true
	}
}

// History returns the state's history. It remains valid outside [Machine.Read].
func (v View) History() History {
	return History{Takeovers: slices.Clip(v.state.takeovers), Revision: v.state.Revision}
}

// remember appends a takeover to the history. Its ID hashes the position as well as the leader's
// random number, because a leader that had not yet applied the upgrade to format 2 supplies none.
func (s *state) remember(drawn uint64) {
	var text []byte
	for _, number := range []uint64{s.Word, drawn, s.Term, s.Index, s.ClockMs} {
		text = binary.BigEndian.AppendUint64(text, number)
	}
	hash := sha256.Sum256(text)
	// Copies of the list are unaffected, because append writes only past their ends.
	s.takeovers = append(s.takeovers[max(0, len(s.takeovers)+1-maxTakeovers):], TakeoverRow{
		Word: max(1, binary.BigEndian.Uint64(hash[:])>>11),
		Term: s.Term, Index: s.Index, Revision: s.Revision, ClockMs: s.ClockMs,
	})
	s.Word = s.takeovers[len(s.takeovers)-1].Word
}

// checkHistory rejects an entry whose leader has a different history; see [RecordLogs].
func (s *state) checkHistory(commands []Command) error {
	for _, c := range commands {
		if logs, ok := c.Body.(*RecordLogs); ok && logs.Word != 0 && logs.Word != s.Word {
			return fmt.Errorf("%w: the leader's history ID is %d, this node's is %d", ErrOtherHistory, logs.Word, s.Word)
		}
	}
	return nil
}
