package fsm

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file keeps a plain job with the workers that can replay its journal. See spec A25.

// fieldLanguage is the field of the error Fenced for an entry whose writer has declared no language.
const fieldLanguage = "language"

// journalNeeds returns the job's [registry.ProcessRuns.Journal], and the language that a claim must
// declare if that is set.
func (p *process) journalNeeds() (journal, language string) {
	if p.ran == nil || p.ran.Journal == "" {
		return "", ""
	}
	return p.ran.Journal, p.ran.Language
}

// leaves reports whether a job that has not begun is left to a worker with a language.
func (d *demand) leaves(kind string, n needs) bool {
	return !n.begun && slices.ContainsFunc(d.leftTo, func(h registry.HandlerVersion) bool { return h.Kind == kind && h.Version >= n.version })
}

// marksJournal reports whether the event is the first call that a claim with a language records. It
// rejects a call under any other lease once the job is marked, because that writer would ignore the turns.
func (c *AppendEvent) marksJournal(p *process, command Command) (marks bool, refusal *registry.Error) {
	if command.Fence == nil || p.ran == nil || p.ran.Language == "" || !rules.MarksJournal(c.EventType, c.replayKey()) {
		return false, nil
	}
	marked := p.ran.Journal == registry.JournalTurns
	if marked && !p.lease.HasLanguage {
		return false, refuse(registry.CodeFenced, registry.Fields{ProcessID: p.id, Field: fieldLanguage, FencingToken: new(p.fencing)}).Refusal
	}
	return !marked && p.lease.HasLanguage, nil
}

// outdatesJournal reports whether a release hands the job over to the workers without a language.
func (c *ReleaseForRetry) outdatesJournal(p *process) bool {
	return c.Uncounted && c.Failure != nil && c.Failure.Code == rules.FailureJournalOutdated &&
		!p.ended() && p.leased() && p.lease.HasLanguage && p.ran.Journal == ""
}

func (p *process) setJournal(journal, language string) {
	runs := p.runs()
	runs.Journal, runs.Language = journal, language
	p.setRuns(runs)
}

// Unreplayable counts, by language, the ready jobs of a kind that have a [registry.ProcessRuns.Journal]
// and for which no worker qualifies.
func (v View) Unreplayable(kind string, qualifies func(language string, version uint32) bool) (counts []registry.JournalCount) {
	key, ok := v.state.lines.keys.Get(registry.KindKeyPrefix + kind)
	if !ok {
		return nil
	}
	for _, b := range key.branches {
		if n := b.needs; n.journal != "" && b.own.ready > 0 && !qualifies(n.language, n.version) {
			i, found := slices.BinarySearchFunc(counts, n.language, func(c registry.JournalCount, language string) int { return cmp.Compare(c.Language, language) })
			if !found {
				counts = slices.Insert(counts, i, registry.JournalCount{Kind: kind, Language: n.language})
			}
			counts[i].Ready += uint64(b.own.ready)
		}
	}
	return counts
}
