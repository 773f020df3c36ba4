package registrytest

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

func (s *scene) lives() registry.Lives { return s.Registry.(registry.Lives) }
func (s *scene) bulks() registry.Bulks { return s.Registry.(registry.Bulks) }

var outage = registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExternal, Code: "down", Message: "away"}

func (s *scene) failed(name string, disposition registry.RecoveryDisposition) string {
	s.Helper()
	return s.complete(s.work(name, disposition), outage).ID
}

func (s *scene) goOn(id string, how registry.Continuation) registry.ProcessRecord {
	s.Helper()
	return must(s.lives().ContinueProcess(s.ctx, id, how))(s)
}

// bulk starts a bulk operation over the jobs of this check.
func (s *scene) bulk(action registry.BulkAction) uint64 {
	s.Helper()
	return must(s.bulks().StartBulk(s.ctx, registry.BulkSpec{Action: action, Filter: registry.ProcessListFilter{Kind: s.prefix}, Reason: "back"}))(s).ID
}

// bulkComesTo waits until a bulk operation has the given state and counts, such as "running 1/3".
func (s *scene) bulkComesTo(id uint64, want string) {
	s.Helper()
	s.eventually("the bulk is "+want, func() bool {
		bulk := must(s.bulks().GetBulk(s.ctx, id))(s)
		got := fmt.Sprintf("%s %d/%d", bulk.State, bulk.Done, bulk.Selected)
		if bulk.State.Ended() {
			equal(s, "the bulk", got, want)
		}
		return got == want || bulk.State.Ended()
	})
}

var lifeChecks = []Check{
	{
		Name: "a process goes on under its id, with its events and grants",
		Why:  "spec 5.46, A32: the next life has the same hash, a log from 1, and no valid old fence",
		check: func(s *scene) {
			id := s.work("a", registry.Rerunnable)
			s.grant(s.session("s"), id)
			lease := s.handedOut(1, id)[0].Lease
			s.append(id, registry.CancelRequest(id, nil))
			s.note(id, `"paid"`)
			ended := s.complete(id, outage)
			s.refused(registry.CodeBusy, failure(s.lives().ContinueProcess(s.ctx, id, registry.Continuation{})))
			s.renew(lease, 0)
			log := s.eventsAfter(id, 0)
			page := must(s.EventsAfter(s.ctx, id, 0, registry.PageRequest{Size: 1}))(s)

			next := s.goOn(id, registry.Continuation{Reason: "back"})
			s.holds(next.Life > ended.Life && next.RegistrationHash == ended.RegistrationHash, "the next life is %s", s.form(next))
			s.holds(len(next.PastLives) == 1 && next.PastLives[0].Code == "down" && next.PastLives[0].Reason == "back", "past lives: %+v", next.PastLives)
			equal(s, "the life that a registration finds", s.register(s.job("a", registry.Rerunnable)).Life, next.Life)
			kept := log[1]
			kept.Sequence = 1
			s.same("the new log", s.eventsAfter(id, 0), []registry.ProcessEvent{kept})
			s.same("the earlier log", paged(s, 2, pagesOf(s.lives().EarlierEvents, id)), log)
			page = must(s.EventsAfter(s.ctx, id, 0, registry.PageRequest{Token: page.NextToken}))(s)
			s.same("the rest of a list of the earlier life", page.Items, log[1:])
			s.holds(s.has(s.session("s"), id), "the grant is gone")
			s.refused(registry.CodeFenced, failure(s.CompleteProcess(s.ctx, id, outage, lease.Fence())))
			equal(s, "the attempt", s.handedOut(1, id)[0].Attempt, 1)
		},
	},
	{
		Name: "only a process that did not succeed goes on, as often as needed",
		Why:  "spec A32: and one that was to start once only if the caller says so",
		check: func(s *scene) {
			once := s.failed("once", registry.OwnerBound)
			for _, id := range []string{once, s.failed("external", registry.ExternallyOwned), s.work("running", registry.Rerunnable), s.complete(s.work("done", registry.Rerunnable), success(`1`)).ID} {
				s.refused(registry.CodeInvalidArgument, failure(s.lives().PreviewContinue(s.ctx, id, registry.Continuation{})))
				s.refused(registry.CodeInvalidArgument, failure(s.lives().ContinueProcess(s.ctx, id, registry.Continuation{})))
			}
			s.refused(registry.CodeNotFound, failure(s.lives().ContinueProcess(s.ctx, s.id("none"), registry.Continuation{})))
			s.note(once, `1`)
			for i := range registry.MaxPastLives + 1 {
				equal(s, "past lives", len(s.goOn(once, registry.Continuation{IncludeOnce: true, Restart: true}).PastLives), min(i+1, registry.MaxPastLives))
				s.complete(once, outage)
			}
			equal(s, "events after a restart and an end", len(s.eventsAfter(once, 0)), 1)
		},
	},
	{
		Name:  "a bulk changes each selected process once, and comes back to a busy one",
		Why:   "spec 5.47, A33: a process that ends after its start is not selected",
		Needs: NeedsBulks,
		check: func(s *scene) {
			busy, free, once, late := s.work("a", registry.Rerunnable), s.failed("b", registry.Rerunnable), s.failed("c", registry.OwnerBound), s.work("d", registry.Rerunnable)
			lease := s.claim(busy, owner("w", "1"), longTTL)
			s.complete(busy, outage)
			preview := must(s.bulks().PreviewBulk(s.ctx, registry.BulkSpec{Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Kind: s.prefix}}))(s)
			s.same("the preview", preview, registry.BulkPreview{
				Selected: 3, Busy: 1, Refused: []registry.BulkCount{{Name: "once", Count: 1}}, Causes: []registry.BulkCount{{Name: s.prefix + ": down", Count: 3}},
			})
			id := s.bulk(registry.BulkContinue)
			s.complete(late, outage)
			s.bulkComesTo(id, "running 1/3")
			s.complete(free, outage)
			s.done(failure(s.bulks().SetBulkState(s.ctx, id, registry.BulkPaused, "")))
			s.release(lease)
			s.bulkComesTo(id, "paused 1/3")
			s.refused(registry.CodeInvalidArgument, s.bulks().RemoveBulk(s.ctx, id))
			s.done(failure(s.bulks().SetBulkState(s.ctx, id, registry.BulkRunning, "")))
			s.bulkComesTo(id, "done 2/3")
			for process, lives := range map[string]int{busy: 1, free: 1, once: 0, late: 0} {
				equal(s, "past lives of "+process, len(s.get(process).PastLives), lives)
			}
			refusals := must(s.bulks().ListBulkRefusals(s.ctx, id, registry.PageRequest{}))(s)
			s.same("the refusals", refusals.Items, []registry.BulkRefusal{{ProcessID: once, Reason: "once"}})
			s.holds(slices.ContainsFunc(paged(s, 1, s.bulks().ListBulks), func(b registry.BulkRecord) bool { return b.ID == id && b.Reason == "back" }), "the bulk is not listed")
			s.done(s.bulks().RemoveBulk(s.ctx, id))
			s.refused(registry.CodeNotFound, failure(s.bulks().GetBulk(s.ctx, id)))
		},
	},
	{
		Name:  "a bulk releases and cancels, and needs a filter that fits",
		Why:   "spec A33",
		Needs: NeedsBulks,
		check: func(s *scene) {
			delayed, idle := s.work("a", registry.Rerunnable), s.work("b", registry.Rerunnable)
			s.update(delayed, registry.ProcessUpdate{NotBefore: &registry.Moment{AfterMs: registry.MaxDelayMs}})
			s.bulkComesTo(s.bulk(registry.BulkRelease), "done 1/1")
			s.handedOut(1, delayed)
			s.bulkComesTo(s.bulk(registry.BulkCancel), "done 2/2")
			equal(s, "the idle one", s.get(idle).Status.State, registry.StateCancelled)
			equal(s, "the leased one", s.get(delayed).Status.State, registry.StateRunning)
			equal(s, "its requests to cancel", s.count(delayed, registry.EventCancelRequested, 9), 1)
			for _, spec := range []registry.BulkSpec{
				{Action: registry.BulkCancel}, {Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Status: registry.StatusAny}},
				{Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Status: registry.StatusCompleted}},
				{Action: registry.BulkCancel, Filter: registry.ProcessListFilter{Status: registry.StatusFailed}},
			} {
				s.refused(registry.CodeInvalidArgument, failure(s.bulks().StartBulk(s.ctx, spec)))
			}
		},
	},
}
