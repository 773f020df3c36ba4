package registrytest

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// childOf is the registration of a job that a parent has caused. link may be nil.
func (s *scene) childOf(parentID, name string, link *registry.ParentLink) registry.ProcessRegistration {
	registration := s.job(name, registry.Rerunnable)
	registration.Provenance.CausedBy, registration.Parent = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: parentID}, link
	return registration
}

// spawn registers an attached child.
func (s *scene) spawn(parentID, name string) string {
	s.Helper()
	return s.register(s.childOf(parentID, name, new(registry.ParentLink))).ID
}

// start leases a job and records its start.
func (s *scene) start(id string) registry.ProcessLease {
	s.Helper()
	s.firstStarted(id, started("w", 1))
	return s.claim(id, owner("w", "1"), longTTL)
}

// canceledByParent waits for the leader's cancel request, and checks the state that it leaves.
func (s *scene) canceledByParent(id string, state registry.ProcessState) registry.Cancellation {
	s.Helper()
	s.eventually("the leader has canceled "+id, func() bool { return s.get(id).Runs.Cancellation != nil })
	record := s.get(id)
	equal(s, "the state of "+id, record.Status.State, state)
	equal(s, "by_parent of "+id, record.Runs.Cancellation.ByParent, true)
	return *record.Runs.Cancellation
}

func (s *scene) notCanceled(ids ...string) {
	s.Helper()
	for _, id := range ids {
		record := s.get(id)
		s.holds(record.Status.State == registry.StateRunning && record.Runs.Cancellation == nil, "%s was canceled: %s", id, s.form(record.Runs))
	}
}

var treeChecks = []Check{
	{
		Name: "a child needs an unfinished parent, and the registry completes its link",
		Why:  "spec A34: a tree has at most 32 levels below its root, and a detached child starts a new one",
		check: func(s *scene) {
			link := &registry.ParentLink{Name: "n", Life: 1, Depth: 7}
			s.refused(registry.CodeNotFound, failure(s.RegisterProcess(s.ctx, s.childOf(s.id("none"), "x", link))))
			s.refused(registry.CodeTerminal, failure(s.RegisterProcess(s.ctx, s.childOf(s.ended("ended"), "x", link))))
			causeless := s.job("x", registry.Rerunnable)
			causeless.Parent = link
			s.refused(registry.CodeInvalidArgument, failure(s.RegisterProcess(s.ctx, causeless)))

			parent := s.get(s.work("root", registry.Rerunnable))
			for depth := range uint64(registry.MaxTreeDepth) {
				child := s.register(s.childOf(parent.ID, fmt.Sprint(depth), link))
				s.same("the link", child.Parent, registry.ParentLink{Name: "n", Life: parent.Life, Depth: depth + 1})
				parent = child
			}
			s.refused(registry.CodeTooLarge, failure(s.RegisterProcess(s.ctx, s.childOf(parent.ID, "x", link))))
			equal(s, "the depth of a detached child", s.register(s.childOf(parent.ID, "x", &registry.ParentLink{Detached: true})).Parent.Depth, 0)
		},
	},
	{
		Name: "a record counts its attached descendants, and a list can have only roots",
		Why:  "spec A34, 3.20: descendants, roots and caused_by",
		check: func(s *scene) {
			root := s.work("a", registry.Rerunnable)
			child, detached := s.spawn(root, "b"), s.register(s.childOf(root, "c", &registry.ParentLink{Detached: true})).ID
			caused := s.register(s.childOf(root, "d", nil)).ID
			s.complete(s.spawn(child, "e"), outage)
			s.complete(s.spawn(detached, "f"), success(`1`))
			retried := s.register(s.childOf(caused, "d-retry-1", nil)).ID
			s.same("the root's descendants", s.get(root).Descendants, registry.TreeCounts{Running: 1, Failed: 1})
			s.same("the descendants of a leaf", s.get(caused).Descendants, nil)
			s.same("the roots", idsOf(s.list(registry.ProcessListFilter{Status: registry.StatusAny, Kind: s.prefix, Roots: true})), []string{root, detached, retried})
			s.same("what the root has caused", idsOf(s.list(registry.ProcessListFilter{CausedBy: root})), []string{child, detached, caused})
		},
	},
	{
		Name: "a parent's end cancels its attached descendants, and no other process",
		Why:  "spec A34: however it finishes. A child that a worker is running only gets the request",
		check: func(s *scene) {
			for i, output := range []registry.ProcessAwaitOutput{success(`1`), outage, cancelled("stop")} {
				name := func(role string) string { return fmt.Sprint(role, i) }
				root := s.work(name("root"), registry.Rerunnable)
				idle, leased := s.spawn(root, name("idle")), s.spawn(root, name("leased"))
				grandchild := s.spawn(leased, name("grandchild"))
				detached, caused := s.register(s.childOf(root, name("detached"), &registry.ParentLink{Detached: true})).ID, s.register(s.childOf(root, name("caused"), nil)).ID
				s.start(leased)
				s.complete(root, output)
				s.canceledByParent(idle, registry.StateCancelled)
				s.canceledByParent(leased, registry.StateRunning)
				s.canceledByParent(grandchild, registry.StateCancelled)
				equal(s, "cancel requests of the leased child", s.count(leased, registry.EventCancelRequested, 9), 1)
				s.notCanceled(detached, caused)
				s.handedOut(9, detached, caused)
			}
		},
	},
	{
		Name: "a started job with cleanup_ms is woken by a cancel request, and may spawn for its cleanup",
		Why:  "spec A34: other children are canceled at once, and those marked cleanup when it finishes",
		check: func(s *scene) {
			policy := registry.ProcessPolicy{CleanupMs: longTTL, Backoff: registry.Backoff{FirstMs: longTTL}}
			fresh, root := s.workWith("fresh", policy), s.workWith("root", policy)
			s.append(fresh, registry.CancelRequest(fresh, nil))
			equal(s, "a job that had not started", s.get(fresh).Status.State, registry.StateCancelled)

			s.giveBack(s.start(root), registry.Retry{NotBefore: registry.Moment{AfterMs: longTTL}})
			request := s.append(root, registry.CancelRequest(root, new("enough"))).Event
			s.append(root, registry.CancelRequest(root, new("again")))
			s.same("the cancellation", s.get(root).Runs.Cancellation, registry.Cancellation{AtMs: request.OccurredAtMs, Reason: "enough"})
			s.giveBack(s.handedOut(1, root)[0].Lease, registry.Retry{Failure: &registry.RunFailure{Code: "down"}, NotBefore: registry.Moment{AfterMs: longTTL}})
			s.handedOut(1, root)
			refund := s.register(s.childOf(root, "refund", &registry.ParentLink{Cleanup: true})).ID
			s.canceledByParent(s.spawn(root, "late"), registry.StateCancelled)
			s.notCanceled(refund)
			s.complete(root, cancelled("enough"))
			s.canceledByParent(refund, registry.StateCancelled)
		},
	},
	{
		Name: "a job whose time for cleanup has elapsed finishes as canceled",
		Why:  "spec A34: cleanup_ms",
		check: func(s *scene) {
			id := s.workWith("p", registry.ProcessPolicy{CleanupMs: 1})
			s.release(s.start(id))
			s.later(s.append(id, registry.CancelRequest(id, nil)).Event.OccurredAtMs)
			s.eventually("the job has finished", func() bool { return s.get(id).Status.State.Terminal() })
			equal(s, "the state", s.get(id).Status.State, registry.StateCancelled)
		},
	},
	{
		Name: "a forced request finishes a tree although workers are running it",
		Why:  "spec A34: also in the middle of a cleanup. The leases remain",
		check: func(s *scene) {
			root := s.workWith("root", registry.ProcessPolicy{CleanupMs: longTTL})
			child := s.spawn(root, "child")
			s.start(root)
			lease := s.start(child)
			s.append(root, registry.CancelRequest(root, nil))
			s.canceledByParent(child, registry.StateRunning)
			s.append(root, registry.ForcedCancelRequest(root, nil))
			equal(s, "the root", s.get(root).Status.State, registry.StateCancelled)
			s.eventually("the child has finished", func() bool { return s.get(child).Status.State.Terminal() })
			equal(s, "forced", s.canceledByParent(child, registry.StateCancelled).Forced, true)
			equal(s, "the child's lease", s.held(child).FencingToken, lease.FencingToken)
		},
	},
	{
		Name: "a parent is not continued while its children are being canceled",
		Why:  "spec A32, A34: Busy. A child that is continued after its parent's end keeps running",
		check: func(s *scene) {
			root := s.work("root", registry.Rerunnable)
			child := s.spawn(root, "child")
			lease := s.start(child)
			s.complete(root, outage)
			s.refused(registry.CodeBusy, failure(s.lives().ContinueProcess(s.ctx, root, registry.Continuation{})))
			s.complete(child, cancelled("stop"))
			s.release(lease)
			s.goOn(child, registry.Continuation{})
			s.handedOut(1, child)
			s.goOn(root, registry.Continuation{})
			s.notCanceled(child)
		},
	},
	{
		Name: "a suspension ends when its children meet a condition, and not before",
		Why:  "spec 5.35: all, any and fail_fast. A condition that is already met counts",
		check: func(s *scene) {
			// The children finish in the order b, a, c, and only a fails.
			for i, wait := range []registry.ChildWait{{Any: true}, {FailFast: true}, {}} {
				root := s.work(fmt.Sprint("root", i), registry.Rerunnable)
				a, b, c := s.spawn(root, fmt.Sprint("a", i)), s.spawn(root, fmt.Sprint("b", i)), s.spawn(root, fmt.Sprint("c", i))
				wait.ProcessIDs = []string{a, b, c}
				parking := registry.Parking{Children: []registry.ChildWait{{ProcessIDs: []string{s.spawn(root, fmt.Sprint("never", i))}}, wait}}
				s.park(s.start(root), parking)
				for k, id := range []string{b, a, c}[:i+1] {
					s.holds(s.get(root).Runs.Parked != nil, "%+v was met after %d children", wait, k)
					s.complete(id, []registry.ProcessAwaitOutput{success(`1`), outage, success(`1`)}[k])
				}
				s.same("the suspension", s.get(root).Runs.Parked, nil)
				s.park(s.start(root), parking)
				s.same("the suspension for what has happened", s.get(root).Runs.Parked, nil)
			}
		},
	},
	{
		Name: "a suspension names its own children, in ascending order",
		Why:  "spec 5.35: a deleted one counts as failed, and the record omits the finished ones at the front",
		check: func(s *scene) {
			root := s.work("root", registry.Rerunnable)
			a, b, deleted := s.spawn(root, "a"), s.register(s.childOf(root, "b", nil)).ID, s.id("deleted")
			lease := s.start(root)
			for _, ids := range [][]string{nil, {b, a}, {a, a}, {a, s.process("stranger")}} {
				s.refused(registry.CodeInvalidArgument, s.queue().Park(s.ctx, completionOf(lease), registry.Parking{Children: []registry.ChildWait{{ProcessIDs: ids}}}))
			}
			s.refused(registry.CodeTooLarge, s.queue().Park(s.ctx, completionOf(lease), registry.Parking{Children: make([]registry.ChildWait, registry.MaxChildWaits+1)}))
			s.park(lease, registry.Parking{Children: []registry.ChildWait{{ProcessIDs: []string{a, deleted}, FailFast: true}}})
			s.same("the suspension for a deleted child", s.get(root).Runs.Parked, nil)
			s.park(s.start(root), registry.Parking{Children: []registry.ChildWait{{ProcessIDs: []string{a, b}}}})
			s.complete(a, outage)
			s.same("the suspension", s.get(root).Runs.Parked, registry.Parking{Children: []registry.ChildWait{{ProcessIDs: []string{b}}}})
		},
	},
	{
		Name: "a journal entry that records a child's failure marks the child",
		Why:  "spec A34: failure_read, or LifeEnded if the child was continued",
		check: func(s *scene) {
			registration := s.job("root", registry.Rerunnable)
			registration.EventTypes = []registry.ProcessEventType{eventType("work.step")}
			root := s.register(registration).ID
			child := s.spawn(root, "child")
			entry := event("work.step", fmt.Sprintf(`{"name":"c","kind":"failure","child":%q,"error":{"code":"down","message":"away"}}`, child), "work.outcome:c")
			s.complete(child, outage)
			s.goOn(child, registry.Continuation{})
			s.refused(registry.CodeLifeEnded, failure(s.AppendEvent(s.ctx, root, entry, nil)))
			before := s.complete(child, outage)
			s.append(root, entry)
			after := s.get(child)
			s.holds(after.Runs.FailureRead && after.Revision > before.Revision, "the child is %s", s.form(after))
		},
	},
	{
		Name: "a tree is deleted with its root, and never in part",
		Why:  "spec A34: a descendant that is still running is deleted when it finishes",
		check: func(s *scene) {
			root := s.work("root", registry.Rerunnable)
			child, leased := s.spawn(root, "child"), s.spawn(root, "leased")
			s.start(leased)
			s.complete(s.spawn(child, "grandchild"), success(`1`))
			s.complete(child, success(`1`))
			equal(s, "pruned below an unfinished root", s.pruneOwn(), 0)
			s.complete(root, success(`1`))
			equal(s, "pruned with the root", s.pruneOwn(), 3)
			s.canceledByParent(leased, registry.StateRunning)
			s.complete(leased, cancelled("stop"))
			s.eventually("the last child is deleted", func() bool { return registry.CodeOf(failure(s.GetProcess(s.ctx, leased))) == registry.CodeNotFound })
		},
	},
}
