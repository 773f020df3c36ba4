package registrytest

import "github.com/holdfast-registry/holdfast/registry"

var lateCall = &registry.LateCall{Path: "order/ask", AtMs: 700}

// report confirms the suspension of a lease, or wakes its job for a late call.
func (s *scene) report(lease registry.ProcessLease, late *registry.LateCall) registry.ProcessRuns {
	s.Helper()
	update := &registry.SuspensionUpdate{FencingToken: lease.FencingToken, Late: late}
	return s.update(lease.ProcessID, registry.ProcessUpdate{Suspension: update}).Runs
}

// suspendProvisionally claims a job and suspends it for an hour.
func (s *scene) suspendProvisionally(id string) registry.ProcessLease {
	s.Helper()
	lease := s.handedOut(1, id)[0].Lease
	s.park(lease, registry.Parking{Until: registry.Moment{AfterMs: 60 * minute}, Provisional: true})
	return lease
}

// failAndRelease fails the next attempt of a job, and returns the backoff, which it then cuts short.
func (s *scene) failAndRelease(id string, uncounted bool) (backoffMs uint64) {
	s.Helper()
	s.giveBack(s.handedOut(1, id)[0].Lease, registry.Retry{Failure: &registry.RunFailure{Code: "down"}, Uncounted: uncounted})
	runs := s.get(id).Runs
	s.update(id, registry.ProcessUpdate{NotBefore: new(registry.Moment)})
	return max(runs.NotBeforeMs, runs.LastFailure.AtMs) - runs.LastFailure.AtMs
}

var replayStateChecks = []Check{
	{
		Name: "a provisional suspension ends after 30 s unless it is confirmed",
		Why:  "spec 5.35, 5.36: its worker may have died while a branch was running",
		check: func(s *scene) {
			confirmed := s.work("confirmed", registry.Rerunnable)
			lease := s.suspendProvisionally(confirmed)
			before := s.get(confirmed).Runs
			equal(s, "provisional", before.Parked.Provisional, true)
			equal(s, "the timer", before.NotBeforeMs, before.PastLeases[0].EndedAtMs+60*minute)
			after := s.report(lease, nil)
			equal(s, "provisional after the confirmation", after.Parked.Provisional, false)
			equal(s, "the timer after the confirmation", after.NotBeforeMs, before.NotBeforeMs)
			if s.Advance == nil {
				return
			}
			forgotten := s.work("forgotten", registry.Rerunnable)
			s.suspendProvisionally(forgotten)
			for range 29 {
				s.Advance(1000)
				s.handedOut(2)
			}
			s.Advance(1000)
			runs := s.handedOut(2, forgotten)[0].Record.Runs
			s.same("the late call", runs.LateCall, registry.LateCall{})
			equal(s, "failures", runs.Failures, 0)
		},
	},
	{
		Name: "a late call wakes the job until another lease has had it",
		Why:  "spec 5.36: also after the confirmation. The call stays on the record until the next suspension",
		check: func(s *scene) {
			id := s.work("p", registry.Rerunnable)
			first := s.suspendProvisionally(id)
			s.report(first, nil)
			s.report(first, lateCall)
			s.giveBack(s.handedOut(1, id)[0].Lease, registry.Retry{})
			s.same("the late call after another attempt", s.get(id).Runs.LateCall, lateCall)

			second := s.handedOut(1, id)[0].Lease
			s.park(second, registry.Parking{EventTypes: []string{"never"}})
			s.same("the late call of an earlier lease", s.report(first, lateCall).LateCall, nil)
			s.handedOut(1)
			s.same("the late call of a final suspension", s.report(second, lateCall).LateCall, lateCall)
			s.complete(id, outage)
			s.same("the late call of a finished job", s.report(second, lateCall).LateCall, nil)
		},
	},
	{
		Name: "a release by an operator leaves no late call",
		Why:  "spec 5.36: the next attempt must skip its backoffs",
		check: func(s *scene) {
			id, release := s.work("p", registry.Rerunnable), registry.ProcessUpdate{NotBefore: new(registry.Moment)}
			lease := s.suspendProvisionally(id)
			s.update(id, release)
			s.same("a late call after the release", s.report(lease, lateCall).LateCall, nil)
			s.report(s.suspendProvisionally(id), lateCall)
			s.same("a late call before the release", s.update(id, release).Runs.LateCall, nil)

			release.Suspension = &registry.SuspensionUpdate{FencingToken: lease.FencingToken}
			s.refused(registry.CodeInvalidArgument, failure(s.queue().UpdateProcess(s.ctx, id, release)))
		},
	},
	{
		Name: "an uncounted failure has a growing backoff, and uses no attempt",
		Why:  "spec A28, 5.34: the job is failing, whatever its policy",
		check: func(s *scene) {
			id := s.workWith("p", registry.ProcessPolicy{MaxFailures: 1})
			s.failAndRelease(id, true) // its backoff may be over before the record is read
			s.failAndRelease(id, true)
			for _, seconds := range []uint64{9, 27, 81, 243, 600, 600, 600} {
				equal(s, "the backoff", s.failAndRelease(id, true), 1000*seconds)
			}
			equal(s, "failures", s.get(id).Runs.Failures, 0)
			page := must(s.ListProcesses(s.ctx, registry.ProcessListFilter{IDPrefix: id, Stuck: true, Code: "down"}, registry.PageRequest{}))(s)
			equal(s, "failing jobs", len(page.Items), 1)
			equal(s, "lenient", s.update(id, registry.ProcessUpdate{Lenient: true}).Runs.Lenient, true)
			lease := s.handedOut(1, id)[0].Lease
			s.refused(registry.CodeInvalidArgument, s.queue().ReleaseForRetry(s.ctx, completionOf(lease), registry.Retry{Uncounted: true}))
		},
	},
	{
		Name: "only its time bounds a cleanup",
		Why:  "spec A34: its failures use no attempts, and their backoff leaves time for another one",
		check: func(s *scene) {
			id := s.workWith("p", registry.ProcessPolicy{MaxFailures: 1, CleanupMs: 2 * minute})
			s.release(s.start(id))
			s.append(id, registry.CancelRequest(id, nil))
			equal(s, "the first backoff", s.failAndRelease(id, false), 0)
			s.failAndRelease(id, false)
			s.failAndRelease(id, false)
			equal(s, "the fourth backoff", s.failAndRelease(id, false), 9000)
			s.failAndRelease(id, false)
			last := s.failAndRelease(id, false)
			s.holds(last > 0 && last <= minute, "a backoff of %d ms is not half of the remaining time", last)
			equal(s, "failures", s.get(id).Runs.Failures, 0)
		},
	},
	{
		Name: "a compensating child outlives a parent that is canceled without force",
		Why:  "spec A34: even if the request came first, and unlike a cleanup child. Any other end of the parent cancels it",
		check: func(s *scene) {
			compensating := func(root string) string {
				return s.register(s.childOf(root, "refund of "+root[len(s.prefix):], &registry.ParentLink{Compensating: true})).ID
			}
			cleanup := func(root string) string {
				return s.register(s.childOf(root, "cleanup of "+root[len(s.prefix):], &registry.ParentLink{Cleanup: true})).ID
			}
			plain, forced, failed := s.work("plain", registry.Rerunnable), s.work("forced", registry.Rerunnable), s.work("failed", registry.Rerunnable)
			refund, other := compensating(plain), cleanup(plain)
			s.append(plain, registry.CancelRequest(plain, nil))
			s.canceledByParent(other, registry.StateCancelled)
			s.notCanceled(refund)

			cleaning := s.workWith("cleaning", registry.ProcessPolicy{CleanupMs: longTTL})
			s.release(s.start(cleaning))
			s.append(cleaning, registry.CancelRequest(cleaning, nil))
			refund, other = compensating(cleaning), cleanup(cleaning)
			s.complete(cleaning, cancelled("enough"))
			s.canceledByParent(other, registry.StateCancelled)
			s.notCanceled(refund)

			refund, other = compensating(forced), compensating(failed)
			s.append(forced, registry.ForcedCancelRequest(forced, nil))
			s.complete(failed, outage)
			s.canceledByParent(refund, registry.StateCancelled)
			s.canceledByParent(other, registry.StateCancelled)
		},
	},
	{
		Name: "a tree is not pruned while a compensating child is unfinished",
		Why:  "spec A34: at any depth",
		check: func(s *scene) {
			root := s.work("root", registry.Rerunnable)
			child := s.spawn(root, "child")
			refund := s.register(s.childOf(child, "refund", &registry.ParentLink{Compensating: true})).ID
			s.append(root, registry.CancelRequest(root, nil))
			s.canceledByParent(child, registry.StateCancelled)
			equal(s, "pruned during the refund", s.pruneOwn(), 0)
			s.notCanceled(refund)
			s.complete(refund, success(`1`))
			equal(s, "pruned after the refund", s.pruneOwn(), 3)
		},
	},
	{
		Name: "a record has a view only on request",
		Why:  "spec 3.22: it is derived for each read",
		check: func(s *scene) {
			id := s.work("p", registry.Rerunnable)
			s.same("the view without a request", s.get(id).View, nil)
			viewing := registry.WithView(s.ctx)
			equal(s, "the phase", must(s.GetProcess(viewing, id))(s).View.Phase, registry.PhaseQueued)
			s.handedOut(1, id)
			equal(s, "the phase with a lease", must(s.GetProcess(viewing, id))(s).View.Phase, registry.PhaseRunning)
		},
	},
}
