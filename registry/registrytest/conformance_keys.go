package registrytest

import (
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// withInput returns the registration of a job whose input is its name.
func (s *scene) withInput(name string) registry.ProcessRegistration {
	job := s.job(name, registry.Rerunnable)
	job.Input.Metadata = registry.JSON(`"` + name + `"`)
	return job
}

func (s *scene) unique(name string, untilStarted bool) registry.ProcessRegistration {
	job := s.withInput(name)
	job.Unique = &registry.UniqueKey{Key: "k", UntilStarted: untilStarted}
	return job
}

func (s *scene) debounced(name string, periodMs, maxWaitMs uint64) registry.ProcessRegistration {
	job := s.withInput(name)
	job.Debounce = &registry.DebounceKey{Key: "k", PeriodMs: periodMs, MaxWaitMs: maxWaitMs}
	return job
}

func (s *scene) serial(job registry.ProcessRegistration, key string) registry.ProcessRegistration {
	job.Serial = &registry.SerialKey{Key: s.id(key)}
	return job
}

// queued registers a job with a serial key of this check.
func (s *scene) queued(name, key string) string {
	s.Helper()
	return s.register(s.serial(s.withInput(name), key)).ID
}

// yields registers a job, and checks which process the response has, and with which input.
func (s *scene) yields(job registry.ProcessRegistration, name, input string) registry.ProcessRecord {
	s.Helper()
	record := s.register(job)
	equal(s, "the process for "+job.ID, record.ID, s.id(name))
	equal(s, "its input", string(record.Input.Metadata), `"`+input+`"`)
	return record
}

// finish completes a claimed process and releases its lease.
func (s *scene) finish(claimed registry.ClaimedProcess, output registry.ProcessAwaitOutput) {
	s.Helper()
	s.complete(claimed.Record.ID, output)
	s.release(claimed.Lease)
}

var keyChecks = []Check{
	{
		Name: "a unique key admits one unfinished process of a kind",
		Why:  "spec A35: through its lease and its backoff. A duplicate changes no record",
		check: func(s *scene) {
			a := s.yields(s.unique("a", false), "a", "a").ID
			before := s.get(a).Revision
			equal(s, "the revision after a duplicate", s.yields(s.unique("b", false), "a", "a").Revision, before)
			s.gone(s.id("b"))
			other := s.unique("other", false)
			other.Identity.Kind += "other"
			s.yields(other, "other", "other")
			s.complete(s.yields(s.debounced("debounced", longTTL, 0), "debounced", "debounced").ID, success(`1`))

			lease := s.handedOut(9, a)[0].Lease
			s.yields(s.unique("c", true), "a", "a")
			s.giveBack(lease, registry.Retry{NotBefore: registry.Moment{AfterMs: longTTL}})
			s.yields(s.unique("d", false), "a", "a")
			equal(s, "the merged registrations", s.get(a).Merged, 3)
			s.append(a, registry.CancelRequest(a, nil))
			s.yields(s.unique("e", false), "e", "e")
		},
	},
	{
		Name: "the first lease frees a key that is unique until started",
		Why:  "spec A35: for good, even if the process is retried or continued",
		check: func(s *scene) {
			a := s.register(s.unique("a", true)).ID
			s.yields(s.unique("b", true), "a", "a")
			s.giveBack(s.handedOut(9, a)[0].Lease, registry.Retry{})
			c := s.yields(s.unique("c", true), "c", "c").ID
			s.yields(s.unique("d", true), "c", "c")
			s.complete(c, outage)
			s.goOn(c, registry.Continuation{Restart: true})
			s.yields(s.unique("e", true), "e", "e")
		},
	},
	{
		Name: "a debounce key keeps the latest input until the first lease",
		Why:  "spec A35: a registration never vanishes into a process that has started",
		check: func(s *scene) {
			first := s.register(s.debounced("a", longTTL, 0))
			second := s.debounced("b", 1, 0)
			second.Policy.Priority = 9
			merged := s.yields(second, "a", "b")
			s.holds(merged.Revision > first.Revision && merged.RegistrationHash == first.RegistrationHash && merged.Policy.Priority == 0, "after a merge: %s", s.form(merged))
			s.handedOut(9)
			s.update(first.ID, registry.ProcessUpdate{NotBefore: new(registry.Moment)})
			equal(s, "the claimed input", string(s.handedOut(9, first.ID)[0].Record.Input.Metadata), `"b"`)
			s.yields(s.debounced("c", longTTL, 0), "c", "c")
		},
	},
	{
		Name: "registrations cannot postpone a debounced process for ever",
		Why:  "spec A35: max_wait_ms counts from the first",
		check: func(s *scene) {
			first := s.register(s.debounced("a", longTTL, longTTL+1))
			equal(s, "the first delay", first.Runs.NotBeforeMs, first.CreatedAtMs+longTTL)
			s.later(first.CreatedAtMs + 2)
			merged := s.register(s.debounced("b", longTTL, longTTL+1))
			// An outage may stop lease time, but the clock keeps running.
			extended := merged.Runs.NotBeforeMs
			s.holds(extended > first.Runs.NotBeforeMs && extended < merged.UpdatedAtMs+longTTL, "the delay went from %d to %d at %d", first.Runs.NotBeforeMs, extended, merged.UpdatedAtMs)
		},
	},
	{
		Name: "a repeated registration changes nothing, even if it was merged",
		Why:  "spec A35: without a session, also after the process has finished",
		check: func(s *scene) {
			a, b, c := s.debounced("a", longTTL, 0), s.debounced("b", longTTL, 0), s.debounced("c", longTTL, 0)
			s.register(a)
			s.register(b)
			s.register(c)
			s.unchanged(a.ID, func() {
				s.yields(a, "a", "c")
				s.yields(b, "a", "c")
			})
			changed := b
			changed.Input = c.Input
			s.refused(registry.CodeAlreadyExists, failure(s.RegisterProcess(s.ctx, changed)))
			s.complete(a.ID, success(`1`))
			s.register(s.debounced("d", longTTL, 0))
			s.yields(b, "a", "c")
			equal(s, "the merges into the next process", s.get(s.id("d")).Merged, 0)
		},
	},
	{
		Name: "a rejected batch takes no key and merges nothing",
		Why:  "spec A26, A35",
		check: func(s *scene) {
			s.register(s.debounced("a", longTTL, 0))
			first, second := s.queued("first", "k"), s.queued("second", "k")
			_, err := s.batch(s.ctx, operation.RegisterProcess{Registration: s.debounced("b", longTTL, 0)}, operation.RegisterProcess{Registration: s.unique("u", false)},
				operation.CompleteProcess{ProcessID: first, Output: success(`1`)}, s.impossible())
			s.refused(registry.CodeBatchRefused, err)
			equal(s, "the input", string(s.get(s.id("a")).Input.Metadata), `"a"`)
			s.yields(s.debounced("b", longTTL, 0), "a", "b")
			s.same("the wait of the second", s.get(second).SerialWait, registry.SerialWait{Ahead: first, Holder: first})
			s.yields(s.unique("v", false), "v", "v")
		},
	},
	{
		Name: "a continued process needs its unique key back",
		Why:  "spec A35, A33: a bulk operation continues one process of each key",
		check: func(s *scene) {
			a := s.complete(s.register(s.unique("a", false)).ID, outage).ID
			b := s.register(s.unique("b", false)).ID
			s.refused(registry.CodeAlreadyExists, failure(s.lives().ContinueProcess(s.ctx, a, registry.Continuation{})))
			s.refused(registry.CodeAlreadyExists, failure(s.lives().ContinueProcess(s.ctx, a, registry.Continuation{Restart: true})))
			s.complete(b, outage)
			bulk := s.bulk(registry.BulkContinue)
			s.bulkComesTo(bulk, "done 1/2")
			skipped := must(s.bulks().ListBulkRefusals(s.ctx, bulk, registry.PageRequest{}))(s)
			s.same("the skipped processes", skipped.Items, []registry.BulkRefusal{{ProcessID: b, Reason: "duplicate", OtherID: a}})
			s.yields(s.unique("c", false), "a", "a")
		},
	},
	{
		Name: "a serial key runs one process at a time, in order",
		Why:  "spec A35: across retries, waits, priorities and kinds, without holding up other keys",
		check: func(s *scene) {
			urgent, foreign := s.serial(s.withInput("c"), "k"), s.serial(s.withInput("d"), "k")
			urgent.Policy.Priority, foreign.Identity.Kind = 9, s.prefix+"other"
			a, b, c, d, e := s.queued("a", "k"), s.queued("b", "k"), s.register(urgent).ID, s.register(foreign).ID, s.queued("e", "k")
			free := s.queued("free", "other")
			s.same("the wait of the third", s.get(c).SerialWait, registry.SerialWait{Ahead: b, Holder: a})
			s.refused(registry.CodeBusy, failure(s.ClaimProcessLease(s.ctx, b, owner("w", "1"), longTTL)))

			s.giveBack(s.handedOut(9, a, free)[0].Lease, registry.Retry{NotBefore: registry.Moment{AfterMs: longTTL}})
			s.handedOut(9)
			s.update(a, registry.ProcessUpdate{NotBefore: new(registry.Moment)})
			s.park(s.handedOut(9, a)[0].Lease, registry.Parking{EventTypes: []string{"note"}})
			s.handedOut(9)
			s.note(a, `1`)
			s.append(b, registry.CancelRequest(b, nil))
			s.finish(s.handedOut(9, a)[0], outage)
			s.same("the wait of the new first", s.get(c).SerialWait, nil)
			s.finish(s.handedOut(9, c)[0], success(`1`))
			s.handedOut(9)
			s.complete(d, success(`1`))
			s.handedOut(9, e)
		},
	},
	{
		Name: "a finished process keeps its serial key until its lease is over",
		Why:  "spec A35: its handler may still be running",
		check: func(s *scene) {
			a, b := s.queued("a", "k"), s.queued("b", "k")
			lease := s.handedOut(9, a)[0].Lease
			s.append(a, registry.ForcedCancelRequest(a, nil))
			s.handedOut(9)
			s.renew(lease, 50)
			s.handedOutSoon(b)
		},
	},
	{
		Name: "a started owner_bound process that loses its lease gives up its key",
		Why:  "spec A35: no other worker would take it over",
		check: func(s *scene) {
			a, b := s.register(s.serial(s.job("a", registry.OwnerBound), "k")).ID, s.queued("b", "k")
			s.renew(s.start(a), 50)
			s.handedOutSoon(b)
			equal(s, "its state", s.get(a).Status.State, registry.StateAbandoned)
		},
	},
	{
		Name: "continued processes rejoin the back of a serial queue",
		Why:  "spec A35: a bulk operation keeps their order, whatever their IDs",
		check: func(s *scene) {
			var ids []string
			for n := 8; n <= 11; n++ {
				ids = append(ids, s.complete(s.queued(fmt.Sprint("turn", n), "k"), outage).ID)
			}
			ids = append([]string{s.queued("newer", "k")}, ids...)
			s.bulkComesTo(s.bulk(registry.BulkContinue), "done 4/4")
			for _, id := range ids {
				s.finish(s.handedOut(9, id)[0], success(`1`))
			}
		},
	},
	{
		Name: "a child that would wait for its own ancestor is rejected",
		Why:  "spec A35: directly, or through the holder of another key",
		check: func(s *scene) {
			child := func(parentID, name, key string) registry.ProcessRegistration {
				return s.serial(s.childOf(parentID, name, new(registry.ParentLink)), key)
			}
			p, q, r := s.queued("p", "a"), s.queued("q", "b"), s.queued("r", "c")
			refusal := s.refused(registry.CodeInvalidArgument, failure(s.RegisterProcess(s.ctx, child(s.spawn(p, "middle"), "x", "a"))))
			equal(s, "the ancestor", refusal.Fields.ProcessID, p)
			s.register(s.serial(s.childOf(p, "detached", &registry.ParentLink{Detached: true}), "a"))

			s.register(child(p, "p1", "b"))
			link := s.register(child(q, "q1", "c")).ID
			s.refused(registry.CodeInvalidArgument, failure(s.RegisterProcess(s.ctx, child(r, "r1", "a"))))
			s.append(link, registry.CancelRequest(link, nil))
			s.register(child(r, "r1", "a"))
		},
	},
	{
		Name: "invalid keys are rejected by name",
		Why:  "spec A35, A16",
		check: func(s *scene) {
			both, timed, attached := s.debounced("x", 1, 0), s.debounced("x", 1000, 0), s.childOf(s.work("parent", registry.Rerunnable), "x", new(registry.ParentLink))
			both.Unique, timed.Policy.TotalMs, attached.Unique = &registry.UniqueKey{Key: "k"}, 10_000, &registry.UniqueKey{Key: "k"}
			empty, control := s.withInput("x"), s.withInput("x")
			empty.Serial, control.Unique = new(registry.SerialKey), &registry.UniqueKey{Key: "a\nb"}
			for field, job := range map[string]registry.ProcessRegistration{
				"debounce": both, "policy.total_ms": timed, "parent": attached, "serial.key": empty, "unique.key": control,
				"debounce.period_ms": s.debounced("x", 0, 0), "debounce.max_wait_ms": s.debounced("x", 2, 1),
			} {
				equal(s, "the field", s.refused(registry.CodeInvalidArgument, failure(s.RegisterProcess(s.ctx, job))).Fields.Field, field)
			}
			empty.Serial.Key = strings.Repeat("k", registry.MaxKeyBytes+1)
			s.overLimit(failure(s.RegisterProcess(s.ctx, empty)), "serial.key", registry.MaxKeyBytes, registry.MaxKeyBytes+1)
		},
	},
}
