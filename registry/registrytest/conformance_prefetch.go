package registrytest

import "github.com/holdfast-registry/holdfast/registry"

// prefetched claims with this many free slots, and room to prefetch. It wants exactly these processes.
func (s *scene) prefetched(slots int, ids ...string) []registry.ClaimedProcess {
	s.Helper()
	claims := must(s.queue().ClaimNext(s.ctx, registry.ClaimNextRequest{Owner: owner("w", "1"), TTLMs: longTTL, Limit: slots + 9, Prefetch: 9, Kinds: []string{s.prefix}}))(s)
	return s.areClaimsOf(claims, ids)
}

var prefetchChecks = []Check{
	{
		Name: "prefetching stops at a process that a delay or a crash could harm",
		Why:  "spec 5.33: such a process gets a free slot, and nothing overtakes it",
		check: func(s *scene) {
			failed := s.work("failed", registry.Rerunnable)
			s.giveBack(s.handedOut(1, failed)[0].Lease, registry.Retry{Failure: &registry.RunFailure{Code: "down"}})
			s.limit("api", slots(9))
			harmed := []string{
				failed,
				s.work("once", registry.OwnerBound),
				s.workWith("one-attempt", registry.ProcessPolicy{MaxFailures: 1}),
				s.workWith("timeout", registry.ProcessPolicy{AttemptMs: longTTL}),
				s.workWith("deadline", registry.ProcessPolicy{TotalMs: longTTL}),
				s.workWith("cleanup", registry.ProcessPolicy{CleanupMs: minute}),
				s.workUnder("limited", "api"),
			}
			plain, unlimited := s.workWith("plain", registry.ProcessPolicy{MaxFailures: 2}), s.workUnder("unlimited", "other")
			for _, id := range harmed[:len(harmed)-1] {
				s.prefetched(0)
				s.prefetched(1, id)
			}
			s.prefetched(0)
			s.prefetched(1, harmed[len(harmed)-1], plain, unlimited)
			_, err := s.queue().ClaimNext(s.ctx, registry.ClaimNextRequest{Owner: owner("w", "1"), TTLMs: longTTL, Limit: 1, Prefetch: 1, WaitMs: 1})
			s.refused(registry.CodeInvalidArgument, err)
		},
	},
	{
		Name: "an unstarted first attempt does not count",
		Why:  "spec 5.34: but its fencing token is never used again, and a later attempt counts",
		check: func(s *scene) {
			id := s.work("a", registry.Rerunnable)
			first := s.prefetched(0, id)[0].Lease
			s.refused(registry.CodeInvalidArgument, s.queue().ReleaseForRetry(s.ctx, completionOf(first), registry.Retry{Unstarted: true, NotBefore: registry.Moment{AfterMs: 1}}))
			s.giveBack(first, registry.Retry{Unstarted: true})
			s.same("the runs", s.get(id).Runs, registry.ProcessRuns{})
			second := s.prefetched(0, id)[0]
			equal(s, "the attempt", second.Attempt, 1)
			s.holds(second.Lease.FencingToken > first.FencingToken, "the fencing token has not grown")
			s.giveBack(second.Lease, registry.Retry{})
			s.giveBack(s.handedOut(1, id)[0].Lease, registry.Retry{Unstarted: true})
			equal(s, "the attempts", s.get(id).Runs.Attempts, 2)
		},
	},
	{
		Name: "appends that share a call each have their own fence and result",
		Why:  "spec 5.52: a superseded owner changes nothing and holds up nobody, and a repeat stores nothing",
		check: func(s *scene) {
			appender := s.Registry.(registry.Appender)
			late, good := s.work("a", registry.Rerunnable), s.work("b", registry.Rerunnable)
			var appends []registry.EventAppend
			for _, claim := range s.handedOut(2, late, good) {
				s.holds(claim.EmptyLog, "%s has events", claim.Record.ID)
				appends = append(appends, registry.EventAppend{ProcessID: claim.Record.ID, EventType: "note", Payload: registry.JSON(`1`), ReplayKey: "k", Fence: *claim.Lease.Fence()})
			}
			s.release(s.held(late))
			s.handedOut(1, late)
			for range 2 {
				results := must(appender.AppendEvents(s.ctx, appends))(s)
				s.holds(len(results) == 2 && results[0].Refusal != nil, "results: %+v", results)
				s.refused(registry.CodeFenced, results[0].Refusal)
				events := s.eventsAfter(good, 0)
				equal(s, "the stored events", len(events)+len(s.eventsAfter(late, 0)), 1)
				equal(s, "the result", results[1], registry.AppendedEvent{Sequence: 1, OccurredAtMs: events[0].OccurredAtMs})
			}
			appends[1].Payload = registry.JSON(`2`)
			results := must(appender.AppendEvents(s.ctx, appends[1:]))(s)
			s.holds(results[0].Refusal != nil && results[0].Refusal.Code == registry.CodeReplayConflict, "results: %+v", results)
			s.release(s.held(good))
			s.holds(!s.handedOut(1, good)[0].EmptyLog, "a process with an event has an empty log")

			appends[1].ReplayKey = ""
			s.refused(registry.CodeInvalidArgument, failure(appender.AppendEvents(s.ctx, appends)))
			s.refused(registry.CodeInvalidArgument, failure(appender.AppendEvents(s.ctx, nil)))
			s.refused(registry.CodeTooLarge, failure(appender.AppendEvents(s.ctx, make([]registry.EventAppend, registry.MaxAppends+1))))
		},
	},
}
