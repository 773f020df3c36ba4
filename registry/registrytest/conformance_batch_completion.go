package registrytest

import "github.com/holdfast-registry/holdfast/registry"

var finishChecks = []Check{
	{
		Name: "ends that travel together have each their own fence and answer",
		Why:  "spec 5.48: a superseded owner changes nothing, and holds up nobody",
		check: func(s *scene) {
			finisher := s.Registry.(registry.Finisher)
			late, good := s.work("a", registry.Rerunnable), s.work("b", registry.Rerunnable)
			var ends []registry.ProcessEnd
			for _, id := range []string{late, good} {
				lease := s.claim(id, owner("w", "1"), 0)
				ends = append(ends, registry.ProcessEnd{ProcessID: id, Output: success(`1`), Fence: *lease.Fence()})
			}
			next := s.claim(late, owner("w", "2"), longTTL)
			refused := must(finisher.FinishProcesses(s.ctx, ends))(s)
			s.holds(len(refused) == 1 && refused[0].Index == 0 && s.refused(registry.CodeFenced, refused[0].Refusal) != nil, "refused: %+v", refused)
			equal(s, "the process of the late owner", s.get(late).Status.State, registry.StateRunning)
			equal(s, "its lease", s.held(late).FencingToken, next.FencingToken)
			equal(s, "the other process", s.get(good).Status.State, registry.StateCompleted)
			s.holds(s.lease(good) == nil, "the lease of the completed process stays")
			s.refused(registry.CodeInvalidArgument, failure(finisher.FinishProcesses(s.ctx, nil)))
		},
	},
	{
		Name: "a claim starts rerunnable work if it is asked to",
		Why:  "spec 5.33: never work that starts once, or that somebody asked to cancel",
		check: func(s *scene) {
			unasked, plain, _, cancelled := s.work("a", registry.Rerunnable), s.work("b", registry.Rerunnable), s.work("c", registry.OwnerBound), s.work("d", registry.Rerunnable)
			s.holds(s.handedOut(1, unasked)[0].Record.FirstStarted == nil, "a claim has started work without being asked to")
			lease := s.claim(cancelled, owner("w", "1"), longTTL)
			s.append(cancelled, registry.CancelRequest(cancelled, nil))
			s.release(lease)
			claims := must(s.queue().ClaimNext(s.ctx, registry.ClaimNextRequest{Owner: owner("w", "2"), TTLMs: longTTL, Limit: 9, Kinds: []string{s.prefix}, Start: true}))(s)
			equal(s, "claims", len(claims), 3)
			for _, c := range claims {
				equal(s, "started: "+c.Record.ID, c.Record.FirstStarted != nil, c.Record.ID == plain)
			}
		},
	},
}
