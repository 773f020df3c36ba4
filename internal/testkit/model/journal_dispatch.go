package model

import (
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file models the languages of plain jobs. See spec A25.

// replaysJournal reports whether a claim's language suits a journal.
func (op ClaimNext) replaysJournal(n Needs) bool {
	switch n.Journal {
	case registry.JournalTurns:
		return op.Language == n.Language
	case registry.JournalTrace:
		return op.Language == ""
	}
	return true
}

// markedLanguage returns the language of a job that has turns, or "".
func (p *Process) markedLanguage() string {
	if p.Runs.Journal != registry.JournalTurns {
		return ""
	}
	return p.Runs.Language
}

// recordsCall reports whether an attempt appends the entry of a call, or the end of a write.
func recordsCall(op AppendEvent) bool {
	key := ""
	if op.Request.Replay != nil {
		key = op.Request.Replay.Key
	}
	isNote := strings.HasPrefix(key, "work.note:") && !strings.HasPrefix(key, "work.note:turns:")
	return op.Fence != nil && op.Request.EventType == "work.step" && !isNote
}

// outdates reports whether a release leaves a job to the workers without a language.
func outdates(op ReleaseForRetry, p *Process) bool {
	failure := op.Retry.Failure
	if failure == nil || failure.Code != "journal_outdated" || !op.Retry.Uncounted {
		return false
	}
	return p.State == registry.StateRunning && !p.Lease.Over && p.Lease.HasLanguage && p.Runs.Journal == ""
}
