package registrytest

import "github.com/holdfast-registry/holdfast/registry"

// journaled registers a job that can have a journal.
func (s *scene) journaled(name string) string {
	s.Helper()
	job := s.job(name, registry.Rerunnable)
	job.EventTypes = mapped([]string{"work.step", "work.progress", "work.signal"}, eventType)
	return s.register(job).ID
}

// claimedIn claims with a language, and wants exactly these processes. It returns the last lease.
func (s *scene) claimedIn(language string, ids ...string) (lease registry.ProcessLease) {
	s.Helper()
	request := s.versionedClaim(0)
	request.Language = language
	for _, claim := range s.areClaimsOf(must(s.queue().ClaimNext(s.ctx, request))(s), ids) {
		equal(s, "the language of the claimed job", claim.Record.Runs.Language, language)
		lease = claim.Lease
	}
	return lease
}

// appendEntry appends to a journal as the holder of a lease.
func (s *scene) appendEntry(lease registry.ProcessLease, key, payload string) error {
	_, err := s.AppendEvent(s.ctx, lease.ProcessID, event("work.step", payload, key), lease.Fence())
	return err
}

// withTurns returns a job, with its lease, for which a claim with the language "go" has recorded a step.
func (s *scene) withTurns(name string) (string, registry.ProcessLease) {
	s.Helper()
	id := s.journaled(name)
	lease := s.claimedIn("go", id)
	s.done(s.appendEntry(lease, "work.step:1:a", `{"name":"a","kind":"result","value":1}`))
	return id, lease
}

func (s *scene) hasJournal(id, journal, language string) {
	s.Helper()
	runs := s.get(id).Runs
	s.same("the journal and the language", []string{runs.Journal, runs.Language}, []string{journal, language})
}

var outdated = registry.Retry{Failure: &registry.RunFailure{Code: "journal_outdated", Message: "m"}, Uncounted: true}

var languageChecks = []Check{
	{
		Name: "a job without calls goes to claims with any language or none",
		Why:  "spec A25: a note does not mark a journal",
		check: func(s *scene) {
			id := s.journaled("job")
			s.giveBack(s.claimedIn("go", id), registry.Retry{Unstarted: true})
			s.hasJournal(id, "", "")
			for _, language := range []string{"go", "", "python"} {
				lease := s.claimedIn(language, id)
				s.done(s.appendEntry(lease, "work.note:of "+language, `{"kind":"warning","error":{"message":"m"}}`))
				s.release(lease)
				s.hasJournal(id, "", language)
			}
		},
	},
	{
		Name: "a job with turns goes only to its language, and no other lease adds a call",
		Why:  "spec A25: a worker without a language would ignore the turns",
		check: func(s *scene) {
			id, lease := s.withTurns("job")
			s.release(lease)
			s.hasJournal(id, registry.JournalTurns, "go")
			s.claimedIn("")
			s.claimedIn("python")
			byID := s.claim(id, owner("other", "1"), longTTL)
			s.refused(registry.CodeFenced, s.appendEntry(byID, "work.step:1:b", `{"name":"b","value":1}`))
			s.release(byID)
			s.giveBack(s.claimedIn("go", id), outdated)
			s.hasJournal(id, registry.JournalTurns, "go")
		},
	},
	{
		Name: "a continue keeps the mark of turns, and a restart clears it",
		Why:  "spec A25: the mark lasts as long as the journal",
		check: func(s *scene) {
			id, lease := s.withTurns("job")
			s.complete(id, failed("down"))
			s.release(lease)
			s.goOn(id, registry.Continuation{})
			s.giveBack(s.claimedIn("go", id), registry.Retry{Unstarted: true})
			s.hasJournal(id, registry.JournalTurns, "go")
			s.claimedIn("")
			s.complete(id, failed("down"))
			s.goOn(id, registry.Continuation{Restart: true})
			s.hasJournal(id, "", "")
			s.claimedIn("", id)
		},
	},
	{
		Name:  "continue-as-new clears the mark of turns",
		Why:   "spec A25: the next generation has a new journal",
		Needs: NeedsConversations,
		check: func(s *scene) {
			id, lease := s.withTurns("job")
			s.done(s.continueAsNew(lease))
			s.hasJournal(id, "", "")
			s.claimedIn("", id)
		},
	},
	{
		Name: "an outdated journal goes at once to claims without a language, until it is released or continued",
		Why:  "spec A25: the release uses no attempt",
		check: func(s *scene) {
			id := s.journaled("job")
			s.giveBack(s.claimedIn("go", id), outdated)
			s.hasJournal(id, registry.JournalTrace, "")
			equal(s, "the failures", s.get(id).Runs.Failures, 0)
			s.claimedIn("go")
			s.release(s.claimedIn("", id))
			s.claimedIn("go")

			s.complete(id, failed("down"))
			s.goOn(id, registry.Continuation{})
			s.giveBack(s.claimedIn("go", id), outdated)
			s.update(id, registry.ProcessUpdate{NotBefore: new(registry.Moment)})
			s.giveBack(s.claimedIn("go", id), outdated)
			s.update(id, registry.ProcessUpdate{Lenient: true})
			s.giveBack(s.claimedIn("go", id), outdated)
			s.hasJournal(id, registry.JournalTrace, "")
		},
	},
}
