package registrytest

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

func (s *scene) queue() registry.Queue { return s.Registry.(registry.Queue) }

// workWith registers a job with the given policy.
func (s *scene) workWith(name string, policy registry.ProcessPolicy) string {
	s.Helper()
	registration := s.job(name, registry.Rerunnable)
	registration.Policy = policy
	return s.register(registration).ID
}

func (s *scene) giveBack(lease registry.ProcessLease, retry registry.Retry) {
	s.Helper()
	s.done(s.queue().ReleaseForRetry(s.ctx, completionOf(lease), retry))
}

func (s *scene) park(lease registry.ProcessLease, parking registry.Parking) {
	s.Helper()
	s.done(s.queue().Park(s.ctx, completionOf(lease), parking))
}

func (s *scene) update(id string, change registry.ProcessUpdate) registry.ProcessRecord {
	s.Helper()
	return must(s.queue().UpdateProcess(s.ctx, id, change))(s)
}

func completionOf(lease registry.ProcessLease) registry.ProcessLeaseCompletion {
	return registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken}
}

// endsAs waits for the leader to fail a process with the given class and code.
func (s *scene) endsAs(id string, class registry.FailureClass, code string) {
	s.Helper()
	s.eventually("the process has ended", func() bool { return s.get(id).Status.State != registry.StateRunning })
	output := s.get(id).Status.AwaitOutput
	equal(s, "class", output.Class, class)
	equal(s, "code", output.Code, code)
}

var runChecks = []Check{
	{
		Name: "a greater priority comes first, and of one priority the older",
		Why:  "spec 5.33: nothing is overtaken by later work of its own priority",
		check: func(s *scene) {
			low, late := s.work("low", registry.Rerunnable), s.work("late", registry.Rerunnable)
			high := s.workWith("high", registry.ProcessPolicy{Priority: 5})
			highToo := s.workWith("high, too", registry.ProcessPolicy{Priority: 5})
			s.update(late, registry.ProcessUpdate{Policy: &registry.ProcessPolicy{Priority: 9}})
			s.handedOut(4, late, high, highToo, low)
		},
	},
	{
		Name: "a failed attempt is counted, and waits for its backoff",
		Why:  "spec A28, 3.21: failures; what is given back without one is none",
		check: func(s *scene) {
			id := s.workWith("p", registry.ProcessPolicy{Backoff: registry.Backoff{FirstMs: longTTL}})
			s.giveBack(s.handedOut(1, id)[0].Lease, registry.Retry{})
			equal(s, "failures", s.get(id).Runs.Failures, 0)
			s.giveBack(s.handedOut(1, id)[0].Lease, registry.Retry{Failure: &registry.RunFailure{Code: "down", Message: "no route"}})
			runs := s.get(id).Runs
			equal(s, "attempts", runs.Attempts, 2)
			equal(s, "failures", runs.Failures, 1)
			equal(s, "code", runs.LastFailure.Code, "down")
			equal(s, "message", runs.LastFailure.Message, "no route")
			equal(s, "owner", runs.LastFailure.Owner.OwnerID, "worker")
			equal(s, "the wait", runs.NotBeforeMs, runs.LastFailure.AtMs+longTTL)
			equal(s, "past leases", len(runs.PastLeases), 2)
			equal(s, "the code of the first", runs.PastLeases[0].Code, "")
			equal(s, "the code of the second", runs.PastLeases[1].Code, "down")
			equal(s, "whose it was", runs.PastLeases[1].OwnerID, "worker")
			equal(s, "its end", runs.PastLeases[1].EndedAtMs, runs.LastFailure.AtMs)
			s.handedOut(1)
			s.update(id, registry.ProcessUpdate{NotBefore: &registry.Moment{}})
			s.giveBack(s.handedOut(1, id)[0].Lease, registry.Retry{NotBefore: registry.Moment{AtMs: 1}, Failure: &registry.RunFailure{Code: "down"}})
			s.handedOut(1, id)
		},
	},
	{
		Name: "a process ends with its last failure",
		Why:  "spec A28: max_failures",
		check: func(s *scene) {
			id := s.workWith("p", registry.ProcessPolicy{MaxFailures: 2})
			for range 2 {
				s.giveBack(s.handedOut(1, id)[0].Lease, registry.Retry{Failure: &registry.RunFailure{Code: "down", Message: "no route"}})
			}
			s.handedOut(1)
			s.endsAs(id, registry.ClassExecution, "down")
			equal(s, "message", s.get(id).Status.AwaitOutput.Message, "no route")
		},
	},
	{
		Name: "a lease that runs out is a failure, and so is a holder that died",
		Why:  "spec A28: lease_expired, holder_died",
		check: func(s *scene) {
			id := s.workWith("p", registry.ProcessPolicy{MaxFailures: 1})
			s.claim(id, owner("w", "1"), 1)
			s.pass(1)
			s.endsAs(id, registry.ClassExecution, registry.FailureLeaseExpired)
			holder, claimant := neighbours()
			id = s.workWith("q", registry.ProcessPolicy{MaxFailures: 1})
			s.release(s.reclaim(id, claimant, s.claim(id, holder, longTTL)))
			s.endsAs(id, registry.ClassExecution, registry.FailureHolderDied)
		},
	},
	{
		Name: "a lock is not stuck because a holder has died",
		Why:  "spec 3.20: stuck",
		check: func(s *scene) {
			lock, job := s.work("lock", registry.ExternallyOwned), s.work("job", registry.Rerunnable)
			holder, claimant := neighbours()
			lease := s.reclaim(lock, claimant, s.claim(lock, holder, longTTL))
			s.reclaim(job, claimant, s.claim(job, holder, longTTL))
			s.listed(registry.ProcessListFilter{Stuck: true}, job)
			s.giveBack(lease, registry.Retry{Failure: &registry.RunFailure{Code: "down"}})
			s.listed(registry.ProcessListFilter{Stuck: true}, job, lock)
		},
	},
	{
		Name: "an attempt and a process take no longer than they may",
		Why:  "spec A28: attempt_ms, total_ms; a lease is never cut short",
		check: func(s *scene) {
			attempt := s.workWith("attempt", registry.ProcessPolicy{AttemptMs: 1, MaxFailures: 1})
			lease := s.handedOut(1, attempt)[0].Lease
			s.pass(1)
			s.eventually("the lease cannot be renewed", func() bool {
				return registry.CodeOf(failure(s.RenewProcessLease(s.ctx, lease, longTTL))) == registry.CodeLeaseExpired
			})
			s.busy(s.ClaimProcessLease(s.ctx, attempt, owner("other", "1"), longTTL))
			s.release(lease)
			s.endsAs(attempt, registry.ClassTimeout, registry.FailureAttemptTimeout)
			total := s.workWith("total", registry.ProcessPolicy{TotalMs: 1})
			s.pass(1)
			s.endsAs(total, registry.ClassTimeout, registry.FailureTimeout)
		},
	},
	{
		Name: "work can begin later, and submitting it again changes nothing",
		Why:  "spec A25: not_before; 5.2: policy and not_before are no part of the hash",
		check: func(s *scene) {
			registration := s.job("p", registry.Rerunnable)
			registration.NotBefore = registry.Moment{AfterMs: longTTL}
			first := s.register(registration)
			equal(s, "the wait", first.Runs.NotBeforeMs, first.CreatedAtMs+longTTL)
			registration.NotBefore, registration.Policy = registry.Moment{}, registry.ProcessPolicy{Priority: 3}
			s.same("the answer to a second submission", s.register(registration), first)
			s.handedOut(1)
			s.update(first.ID, registry.ProcessUpdate{NotBefore: &registry.Moment{}})
			s.handedOut(1, first.ID)
		},
	},
	{
		Name: "a parked process is ready when an event comes, and no event is missed",
		Why:  "spec 5.35: what has come already counts",
		check: func(s *scene) {
			id := s.work("p", registry.Rerunnable)
			seen := s.note(id, `1`).Sequence
			parking := registry.Parking{EventTypes: []string{"note"}, AfterSequence: seen}
			s.park(s.handedOut(1, id)[0].Lease, parking)
			s.holds(s.lease(id) == nil, "the lease is still held")
			s.same("what it waits for", s.get(id).Runs.Parked, parking)
			s.handedOut(1)
			s.note(id, `2`)
			claimed := s.handedOut(1, id)[0]
			s.holds(claimed.Record.Runs.Parked == nil && claimed.Record.Runs.Failures == 0, "its runs: %+v", claimed.Record.Runs)
			s.park(claimed.Lease, parking) // which has seen the first note only
			s.handedOut(1, id)
		},
	},
	{
		Name: "a parked process is ready when another one ends",
		Why:  "spec 5.35: an end that has come counts",
		check: func(s *scene) {
			id, child := s.work("p", registry.Rerunnable), s.process("child")
			s.park(s.handedOut(1, id)[0].Lease, registry.Parking{ProcessID: child})
			s.handedOut(1)
			s.complete(child, success(`1`))
			s.park(s.handedOut(1, id)[0].Lease, registry.Parking{ProcessID: child, Until: registry.Moment{AfterMs: longTTL}})
			s.handedOut(1, id)
		},
	},
	{
		Name: "what cannot wait is not parked",
		Why:  "spec 5.35",
		check: func(s *scene) {
			id := s.work("p", registry.OwnerBound)
			lease := s.handedOut(1, id)[0].Lease
			parking := registry.Parking{EventTypes: []string{"note"}}
			refused := func(code registry.Code, parking registry.Parking) {
				s.Helper()
				s.refused(code, s.queue().Park(s.ctx, completionOf(lease), parking))
			}
			refused(registry.CodeInvalidArgument, registry.Parking{})
			refused(registry.CodeInvalidArgument, registry.Parking{ProcessID: id})
			refused(registry.CodeNotFound, registry.Parking{ProcessID: s.id("none")})
			s.firstStarted(id, started("worker", 1))
			refused(registry.CodeInvalidArgument, parking)
			s.holds(s.lease(id) != nil, "the lease is gone")
			s.done(s.queue().Park(s.ctx, registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: "stale"}, parking))
			s.holds(s.lease(id) != nil, "the lease is gone")
		},
	},
	{
		Name: "a request to cancel or abandon ends what nobody runs",
		Why:  "spec A28: in the same step, without a fence; the same request again is answered as before",
		check: func(s *scene) {
			registration := s.job("cancelled", registry.Rerunnable)
			registration.Fencing = registry.FencingRequired
			id := s.register(registration).ID
			request := cancel(id, `{"reason":"enough"}`)
			first := s.append(id, request)
			s.same("the output", s.get(id).Status.AwaitOutput, cancelled("enough"))
			s.same("the same request again", s.append(id, request), first)
			s.refused(registry.CodeTerminal, failure(s.AppendEvent(s.ctx, id, cancel(id, `{"reason":"other"}`), nil)))

			id = s.work("abandoned", registry.OwnerBound)
			abandon := registry.AbandonRequest{RequestedBy: "a", RequestedAtMs: 7}
			ended := s.requestAbandon(id, abandon)
			equal(s, "state", ended.Status.State, registry.StateAbandoned)
			equal(s, "writer", ended.Status.AwaitOutput.Evidence.Writer, registry.WriterReconciledRequest)
			s.same("the same request again", s.requestAbandon(id, abandon), ended)

			leased := s.work("leased", registry.Rerunnable)
			s.claim(leased, owner("w", "1"), longTTL)
			begun := s.work("started", registry.OwnerBound)
			s.firstStarted(begun, started("w", 1))
			for _, id := range []string{leased, begun, s.work("elsewhere", registry.ExternallyOwned)} {
				s.append(id, cancel(id, `{"reason":null}`))
				equal(s, "state", s.requestAbandon(id, abandon).Status.State, registry.StateRunning)
			}
		},
	},
	{
		Name: "work is counted by kind",
		Why:  "spec 5.37",
		check: func(s *scene) {
			first := s.work("a", registry.Rerunnable)
			s.claim(s.work("b", registry.Rerunnable), owner("w", "1"), longTTL)
			s.work("c", registry.ExternallyOwned)
			s.complete(s.work("d", registry.Rerunnable), success(`1`))
			waits := s.workWith("e", registry.ProcessPolicy{Priority: 1, Backoff: registry.Backoff{FirstMs: longTTL}})
			s.giveBack(s.claim(waits, owner("w", "1"), longTTL), registry.Retry{Failure: &registry.RunFailure{Code: "down"}})
			counts := must(s.queue().WorkCounts(s.ctx))(s)
			var of registry.WorkCount
			for _, count := range counts {
				if count.Kind == s.prefix {
					of = count
				}
			}
			s.same("the counts", of, registry.WorkCount{Kind: s.prefix, Ready: 1, Running: 2, Waiting: 1, Failing: 1, OldestReadyMs: s.get(first).CreatedAtMs})
		},
	},
	{
		Name: "lists can be of a kind and of labels",
		Why:  "spec 3.20: a record has all labels of the filter",
		check: func(s *scene) {
			mail, urgent := registry.Label{Key: "team", Value: "mail"}, registry.Label{Key: "urgent", Value: ""}
			one := s.workWith("1", registry.ProcessPolicy{Labels: []registry.Label{mail}})
			both := s.workWith("2", registry.ProcessPolicy{Labels: []registry.Label{mail, urgent}})
			ended := s.workWith("3", registry.ProcessPolicy{Labels: []registry.Label{urgent}})
			s.complete(ended, success(`1`))
			s.listed(registry.ProcessListFilter{}, one, both)
			s.listed(registry.ProcessListFilter{Labels: []registry.Label{mail, urgent}}, both)
			s.listed(registry.ProcessListFilter{Status: registry.StatusAny, Labels: []registry.Label{urgent}}, both, ended)
			unsorted := registry.ProcessUpdate{Policy: &registry.ProcessPolicy{Labels: []registry.Label{urgent, mail}}}
			s.refused(registry.CodeInvalidArgument, failure(s.queue().UpdateProcess(s.ctx, one, unsorted)))
		},
	},
	{
		Name: "lists filter by id, owner, cause, time, code, and by what needs a look",
		Why:  "spec 3.20",
		check: func(s *scene) {
			failing, held, ended := s.work("1-failing", registry.Rerunnable), s.work("2-held", registry.Rerunnable), s.work("2-ended", registry.Rerunnable)
			caused := s.job("3-caused", registry.Rerunnable)
			caused.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: held}
			child := s.register(caused).ID
			lease := s.claim(failing, owner("other", "1"), longTTL)
			s.giveBack(lease, registry.Retry{Failure: &registry.RunFailure{Code: "down"}})
			holder := owner("holder", "1")
			s.claim(held, holder, longTTL)
			s.complete(ended, success(`1`))
			s.listed(registry.ProcessListFilter{IDPrefix: held[:len(held)-len("held")], Status: registry.StatusAny}, held, ended)
			s.listed(registry.ProcessListFilter{IDPrefix: held}, held)
			s.listed(registry.ProcessListFilter{Owner: holder.OwnerID}, held)
			s.listed(registry.ProcessListFilter{CausedBy: held}, child)
			s.listed(registry.ProcessListFilter{Stuck: true}, failing)
			end := s.get(ended).UpdatedAtMs
			s.listed(registry.ProcessListFilter{Status: registry.StatusAny, EndedSinceMs: end, EndedUntilMs: end + 1}, ended)
			s.listed(registry.ProcessListFilter{Status: registry.StatusAny, EndedUntilMs: end})
			born := s.get(child).CreatedAtMs
			s.listed(registry.ProcessListFilter{RegisteredSinceMs: born + 1})
			s.listed(registry.ProcessListFilter{RegisteredUntilMs: born + 1}, failing, held, child)
			s.listed(registry.ProcessListFilter{Code: "down"}, failing)
			equal(s, "ended_at_ms while it runs", s.get(failing).EndedAtMs, 0)
			// A finished process matches by its final code, not by that of a failed attempt.
			s.later(s.complete(failing, failed("too late")).EndedAtMs)
			equal(s, "ended_at_ms", s.get(failing).EndedAtMs, s.recent(failing, 1)[0].OccurredAtMs)
			s.listed(registry.ProcessListFilter{Status: registry.StatusAny, Code: "down"})
			s.listed(registry.ProcessListFilter{Status: registry.StatusFailed, Code: failed("").Code}, failing)
		},
	},
	{
		Name: "a running process gets further event types",
		Why:  "spec 5.36, A12: they are added, a declared type never changes, and the registration's hash stays",
		check: func(s *scene) {
			registration := s.job("typed", registry.Rerunnable)
			registration.EventTypes = []registry.ProcessEventType{{Name: "old", PayloadSchema: registry.JSON(`{"type":"integer"}`)}}
			id := s.register(registration).ID
			f := s.refused(registry.CodeUndeclaredEvent, failure(s.Registry.AppendEvent(s.ctx, id, event("new", `1`, ""), nil)))
			equal(s, "event_type", f.Fields.EventType, "new")
			further := registry.ProcessEventType{Name: "new", PayloadSchema: registry.JSON(`{ "type":"integer" }`),
				Semantics: registry.EventSemanticsSpec{Terminal: &registry.TerminalSpec{State: registry.StateCompleted}}}
			record := s.update(id, registry.ProcessUpdate{EventTypes: []registry.ProcessEventType{registration.EventTypes[0], further}})
			wantTypes(s, record.EventTypes[:3], "old", "new", registry.EventCancelRequested)
			further.PayloadSchema = registry.JSON(`{"type":"integer"}`)
			again := s.update(id, registry.ProcessUpdate{EventTypes: []registry.ProcessEventType{further}})
			equal(s, "the revision after an equal type", again.Revision, record.Revision)
			s.same("the process, registered again", s.register(registration), again)

			further.PayloadSchema = registry.JSON(`{}`)
			another := registry.ProcessUpdate{EventTypes: []registry.ProcessEventType{further}, Policy: &registry.ProcessPolicy{Priority: 9}}
			f = s.refused(registry.CodeAlreadyExists, failure(s.queue().UpdateProcess(s.ctx, id, another)))
			s.holds(f.Fields.ProcessID == id && f.Fields.EventType == "new", "AlreadyExists names %s", s.form(f))
			s.same("the record after a refusal", s.get(id), again)
			s.refused(registry.CodePayloadRejected, failure(s.Registry.AppendEvent(s.ctx, id, event("new", `"x"`, "k"), nil)))
			s.append(id, event("new", `1`, "k"))
			equal(s, "state", s.get(id).Status.State, registry.StateCompleted)
			f = s.refused(registry.CodeTerminal, failure(s.queue().UpdateProcess(s.ctx, id, registry.ProcessUpdate{EventTypes: []registry.ProcessEventType{{Name: "late", PayloadSchema: registry.JSON(`{}`)}}})))
			equal(s, "process_id", f.Fields.ProcessID, id)
		},
	},
}

// listed asserts which processes of this check's kind a filter selects. Lists are sorted by ID.
func (s *scene) listed(filter registry.ProcessListFilter, want ...string) {
	s.Helper()
	filter.Kind = s.prefix
	slices.Sort(want)
	s.same("the list", idsOf(s.list(filter)), append([]string{}, want...))
}
