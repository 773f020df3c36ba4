package registrytest

import (
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

func (s *scene) conversations() registry.Conversations { return s.Registry.(registry.Conversations) }

// trySignal makes the call with the given name for this check's one chat.
func (s *scene) trySignal(call, value string) (registry.ProcessRecord, error) {
	job := s.job(call, registry.Rerunnable)
	job.Unique = &registry.UniqueKey{Key: "chat"}
	job.EventTypes = mapped([]string{"work.step", "work.progress", "work.signal"}, eventType)
	return s.conversations().SignalOrRegister(s.ctx, job, "message", registry.JSON(value))
}

// signalChat returns the ID of the job that has the signal.
func (s *scene) signalChat(call, value string) string {
	s.Helper()
	return must(s.trySignal(call, value))(s).ID
}

// receive records that a job has read a signal.
func (s *scene) receive(id string, ordinal int) {
	s.Helper()
	s.append(id, event("work.step", fmt.Sprintf(`{"kind":"received","signal":"message","ordinal":%d}`, ordinal), fmt.Sprint("work.outcome:", ordinal)))
}

// hasSignalsOf asserts that a log consists of the signals of these calls.
func (s *scene) hasSignalsOf(id string, calls ...string) {
	s.Helper()
	got := mapped(s.eventsAfter(id, 0), func(e registry.ProcessEvent) string {
		return strings.TrimPrefix(e.ReplayKey, "work.submitted:"+s.prefix)
	})
	equal(s, "the signals", strings.Join(got, " "), strings.Join(calls, " "))
}

func (s *scene) continueAsNew(lease registry.ProcessLease) error {
	return s.conversations().ContinueAsNew(s.ctx, lease.ProcessID, registry.JSON(`"next"`), nil, *lease.Fence())
}

func (s *scene) leaseJob(id string) registry.ProcessLease {
	s.Helper()
	return s.claim(id, owner("worker", "1"), longTTL)
}

var conversationChecks = []Check{
	{
		Name: "continue-as-new carries the unread signals over, once",
		Why:  "spec 5.54, 15.1: the new generation has the new input, and neither a repeat nor a retried signal changes it",
		check: func(s *scene) {
			id := s.signalChat("a", `1`)
			sent := event("work.signal", `{"name":"message","value":2}`, "work.sent:2")
			s.append(id, sent)
			s.signalChat("c", `3`)
			s.signalChat("d", `4`)
			lease := s.leaseJob(id)
			s.receive(id, 1)
			s.receive(id, 2)
			s.append(id, event("work.step", `{"kind":"question","value":7}`, "work.question:1:approve")) // which is withdrawn
			s.done(s.continueAsNew(lease))

			next := s.get(id)
			equal(s, "the input", string(next.Input.Metadata), `"next"`)
			s.holds(len(next.PastLives) == 1 && next.PastLives[0].AsNew && next.Status.State == registry.StateRunning, "the job is %s", s.form(next))
			s.holds(s.lease(id) == nil, "the lease is still held")
			s.done(s.continueAsNew(lease))
			equal(s, "the generation after a repeat", s.get(id).Life, next.Life)
			s.signalChat("a", `1`)
			s.refused(registry.CodeAlreadyExists, failure(s.AppendEvent(s.ctx, id, sent, nil)))
			s.refused(registry.CodeReplayConflict, failure(s.AppendEvent(s.ctx, id, event("work.signal", `{}`, "work.sent:2"), nil)))
			s.hasSignalsOf(id, "c", "d")
		},
	},
	{
		Name: "a stale fence and a cancel request prevent continue-as-new",
		Why:  "spec 5.54, 15.1, 15.2: a cancel request wins, and a job that is being canceled takes no signal",
		check: func(s *scene) {
			id := s.signalChat("a", `1`)
			stale := s.leaseJob(id)
			s.release(stale)
			lease := s.leaseJob(id)
			s.refused(registry.CodeFenced, s.continueAsNew(stale))
			s.append(id, registry.CancelRequest(id, nil))
			s.refused(registry.CodeBusy, s.continueAsNew(lease))
			s.refused(registry.CodeBusy, failure(s.trySignal("b", `2`)))
		},
	},
	{
		Name: "a job that completes passes its unread signals to one successor",
		Why:  "spec 5.54, 15.2: no acknowledged signal is lost or repeated",
		check: func(s *scene) {
			id := s.signalChat("a", `1`)
			s.receive(id, 1)
			equal(s, "the job of the second signal", s.signalChat("b", `2`), id)
			s.refused(registry.CodeAlreadyExists, failure(s.trySignal("b", `"other"`)))
			successor := s.complete(id, success(`1`)).Runs.Successor
			s.holds(strings.HasPrefix(successor, s.id("b-next-")), "the successor is %q", successor)
			equal(s, "the successor after a repeat", s.complete(id, success(`1`)).Runs.Successor, successor)
			s.signalChat("b", `2`)
			equal(s, "the job of the third signal", s.signalChat("c", `3`), successor)
			s.hasSignalsOf(successor, "b", "c")
			s.refused(registry.CodeTerminal, failure(s.AppendEvent(s.ctx, id, event("work.signal", `{}`, ""), nil)))
		},
	},
	{
		Name: "a job that declines its first signal completes with a warning",
		Why:  "spec 5.54, 15.2: otherwise one successor would follow another",
		check: func(s *scene) {
			runs := s.complete(s.signalChat("a", `1`), success(`1`)).Runs
			equal(s, "the successor", runs.Successor, "")
			s.same("the warnings", runs.Warnings, []string{"the job completed without reading all of its signals"})
		},
	},
}
