package registrytest

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

func (s *scene) permits() registry.Permits { return s.Registry.(registry.Permits) }

func tokens(value uint64) []registry.Amount { return []registry.Amount{{Unit: "tokens", Value: value}} }

// withJournal lets a job record steps.
func withJournal(job registry.ProcessRegistration) registry.ProcessRegistration {
	job.EventTypes = []registry.ProcessEventType{eventType("work.step")}
	return job
}

// leased registers a job with a journal, and leases it.
func (s *scene) leased(job registry.ProcessRegistration) registry.ProcessLease {
	s.Helper()
	return s.start(s.register(withJournal(job)).ID)
}

func (s *scene) leasedJob(name string) registry.ProcessLease {
	s.Helper()
	return s.leased(s.job(name, registry.Rerunnable))
}

// under is the request of a step with limit keys of this check.
func (s *scene) under(path string, run uint64, keys ...string) registry.PermitRequest {
	return registry.PermitRequest{Path: path, Run: run, LimitKeys: mapped(keys, s.id)}
}

// requests makes a request, and wants it to be granted, waiting, stale, or denied with a code.
func (s *scene) requests(lease registry.ProcessLease, request registry.PermitRequest, want string) {
	s.Helper()
	status := must(s.permits().AcquirePermits(s.ctx, lease.ProcessID, *lease.Fence(), []registry.PermitRequest{request}))(s)[0]
	got := status.Code
	switch {
	case status.Granted:
		got = "granted"
	case status.Stale:
		got = "stale"
	case got == "":
		got = "waiting"
	default:
		s.holds(status.Message != "", "the denial %s has no message", got)
	}
	equal(s, fmt.Sprintf("the status of run %d of %s", request.Run, request.Path), got, want)
}

// due wants these steps of a job to have stopped waiting.
func (s *scene) due(lease registry.ProcessLease, paths ...string) {
	s.Helper()
	got := must(s.permits().AwaitPermits(s.ctx, lease.ProcessID, 0))(s)
	s.holds(slices.Equal(got, paths), "the steps %q of %s have stopped waiting, want %q", got, lease.ProcessID, paths)
}

// records stores an entry under a lease. settlement has its fields of spec 13.5.
func (s *scene) records(lease registry.ProcessLease, kind, key, settlement string) {
	s.Helper()
	payload := fmt.Sprintf(`{"name":"step","kind":%q,"error":{"code":"down","message":"away"},%s}`, kind, settlement)
	must(s.AppendEvent(s.ctx, lease.ProcessID, event("work.step", payload, key), lease.Fence()))(s)
}

// settles stores the failure of a run, with the usage of some tokens.
func (s *scene) settles(lease registry.ProcessLease, request registry.PermitRequest, used uint64) {
	s.Helper()
	s.records(lease, "failure", "work.outcome:"+request.Path, fmt.Sprintf(`"run":%d,"once":%v,"usage":{"tokens":%d}`, request.Run, request.Once, used))
}

func (s *scene) limitRecord(key string) registry.LimitRecord {
	s.Helper()
	for _, record := range all(s, s.limits().ListLimits) {
		if record.Key == s.id(key) {
			return record
		}
	}
	s.Fatalf("the limit %s is not listed", key)
	return registry.LimitRecord{}
}

func tokenRate(amount uint64) registry.Limit {
	return registry.Limit{UnitRates: &registry.UnitRates{Rates: []registry.UnitRate{{Unit: "tokens", Amount: amount, PerMs: registry.MaxRateMs}}}}
}

var permitChecks = []Check{
	{
		Name: "a step takes a slot until its entry is stored, and waiters get it in order",
		Why:  "spec 5.53, 13.1, 13.4: a repeat takes nothing more, and one that comes after the settlement is stale",
		check: func(s *scene) {
			s.limit("api", slots(1))
			a, b, c, step := s.leasedJob("a"), s.leasedJob("b"), s.leasedJob("c"), s.under("call", 1, "api")
			s.requests(a, step, "granted")
			s.requests(a, step, "granted")
			s.requests(b, step, "waiting")
			s.requests(c, step, "waiting")
			s.same("the steps of the key", s.limitRecord("api").Steps, registry.LimitSteps{Running: 1, Waiting: 2})
			s.due(b)
			s.settles(a, step, 0)
			s.requests(a, step, "stale")
			s.due(b, "call")
			s.due(c)
			s.requests(c, step, "waiting")
			s.requests(b, step, "granted")
		},
	},
	{
		Name: "a step takes all its keys or none",
		Why:  "spec 5.53, 13.1, 13.2: jobs and steps share the slots",
		check: func(s *scene) {
			s.limit("api", slots(1))
			s.limit("db", slots(1))
			a, b := s.leasedJob("a"), s.leasedJob("b")
			s.requests(a, s.under("query", 1, "db"), "granted")
			s.requests(b, s.under("both", 1, "api", "db"), "waiting")
			free := s.workUnder("free", "api")
			s.workUnder("throttled", "db")
			s.handedOut(9, free)
		},
	},
	{
		Name: "a step borrows the slot of its job or outer step, one at a time",
		Why:  "spec 5.53, 13.2",
		check: func(s *scene) {
			s.limit("api", slots(1))
			job := s.job("a", registry.Rerunnable)
			job.LimitKeys = []string{s.id("api")}
			a, inner, sibling := s.leased(job), s.under("outer/1", 2, "api"), s.under("outer/2", 3, "api")
			s.requests(a, s.under("outer", 1, "api"), "granted")
			s.requests(a, inner, "granted")
			s.requests(a, sibling, "waiting")
			equal(s, "the slots", s.limitRecord("api").Running, 1)
			s.settles(a, inner, 0)
			s.requests(a, sibling, "granted")
		},
	},
	{
		Name: "a permit ends with its lease, and wakes a suspended job",
		Why:  "spec 5.53, 13.1, 13.4: the waiter keeps its place, and its job goes only to a claim that derives keys",
		check: func(s *scene) {
			s.limit("api", slots(1))
			a, b, c, step := s.leasedJob("a"), s.leasedJob("b"), s.leasedJob("c"), s.under("call", 1, "api")
			s.requests(a, step, "granted")
			s.requests(b, step, "waiting")
			s.requests(c, step, "waiting")
			s.park(b, registry.Parking{Permits: true})
			s.holds(s.get(b.ProcessID).Runs.Parked != nil, "the job was not suspended")
			s.complete(a.ProcessID, success(`1`))
			s.release(a)
			s.same("the suspension", s.get(b.ProcessID).Runs.Parked, nil)
			s.requests(c, step, "waiting")
			s.handedOut(9)
			request := registry.ClaimNextRequest{Owner: owner("w", "2"), TTLMs: longTTL, Limit: 9, Kinds: []string{s.prefix}, DerivesKeys: true}
			s.requests(s.areClaimsOf(must(s.queue().ClaimNext(s.ctx, request))(s), []string{b.ProcessID})[0].Lease, step, "granted")
		},
	},
	{
		Name:  "a hold lapses if its worker does not ask again",
		Why:   "spec 5.53, 13.4: after five seconds. The permit then takes nothing, and retains its ticket",
		Needs: NeedsClock,
		check: func(s *scene) {
			if !s.offers(NeedsPermits) {
				return
			}
			s.limit("api", slots(1))
			a, b, c, step := s.leasedJob("a"), s.leasedJob("b"), s.leasedJob("c"), s.under("call", 1, "api")
			s.requests(a, step, "granted")
			s.requests(b, step, "waiting")
			s.requests(c, step, "waiting")
			s.settles(a, step, 0)
			for range 5 {
				s.due(c)
				s.pass(1000)
				s.renew(a, longTTL)
			}
			s.requests(c, step, "granted")
			s.requests(a, s.under("later", 2, "api"), "waiting")
			s.requests(b, step, "waiting")
			s.settles(c, step, 0)
			s.requests(b, step, "granted")
		},
	},
	{
		Name: "a unit rate counts estimates, and is corrected by the usage",
		Why:  "spec 5.53, 13.2, 13.5: an estimate above the whole rate is denied, and a client that knows no unit rates keeps them",
		check: func(s *scene) {
			s.limit("api", tokenRate(10))
			s.limit("api", slots(9))
			a := s.leasedJob("a")
			step := func(run, estimate uint64) registry.PermitRequest {
				request := s.under(fmt.Sprint("call", run), run, "api")
				request.Estimate = tokens(estimate)
				return request
			}
			s.requests(a, step(1, 11), registry.FailureEstimateTooLarge)
			s.requests(a, step(2, 8), "granted")
			s.requests(a, step(3, 5), "waiting")
			s.settles(a, step(2, 8), 5)
			s.requests(a, step(3, 5), "granted")
			s.settles(a, step(3, 5), 7)
			s.same("the steps of the key", s.limitRecord("api").Steps, registry.LimitSteps{Used: tokens(12)})
			s.requests(a, s.under("no estimate", 4, "api"), "waiting")
		},
	},
	{
		Name: "a step's entry pauses its key for jobs and steps",
		Why:  "spec 5.53, 13.5: for at most an hour, and no later pause shortens it",
		check: func(s *scene) {
			api, a := s.limit("api", slots(9)), s.leasedJob("a")
			s.requests(a, s.under("first", 1, "api"), "granted")
			s.requests(a, s.under("second", 2, "api"), "granted")
			s.records(a, "retry", "work.retry:1:first", fmt.Sprintf(`"run":1,"pause":{"key":%q,"ms":%d}`, api.Key, 2*registry.MaxStepPauseMs))
			s.records(a, "retry", "work.retry:1:second", fmt.Sprintf(`"run":2,"pause":{"key":%q,"ms":1}`, api.Key))
			pause := s.limitRecord("api").Paused
			equal(s, "the length of the pause", pause.UntilMs-pause.AtMs, registry.MaxStepPauseMs)
			s.requests(a, s.under("first", 3, "api"), "waiting")
			job := s.workUnder("b", "api")
			s.handedOut(9)
			s.done(s.limits().ResumeLimit(s.ctx, api))
			s.due(a, "first")
			s.handedOut(9, job)
		},
	},
	{
		Name: "an at-most-once step gets one permit",
		Why:  "spec 5.53, 13.1, 13.5: until its job is continued with include_once",
		check: func(s *scene) {
			a, pay := s.leasedJob("a"), registry.PermitRequest{Path: "pay", Run: 1, Once: true}
			s.requests(a, pay, "granted")
			s.release(a)
			a = s.start(a.ProcessID)
			s.requests(a, pay, registry.FailureOutcomeUnknown)
			s.settles(a, pay, 0)
			s.complete(a.ProcessID, outage)
			s.release(a)
			s.refused(registry.CodeInvalidArgument, failure(s.lives().ContinueProcess(s.ctx, a.ProcessID, registry.Continuation{Restart: true})))
			s.goOn(a.ProcessID, registry.Continuation{Restart: true, IncludeOnce: true})
			s.requests(s.start(a.ProcessID), pay, "granted")
		},
	},
	{
		Name: "a request needs valid arguments, the fence and an unfinished job",
		Why:  "spec 5.53, 13.1",
		check: func(s *scene) {
			a, step := s.leasedJob("a"), s.under("call", 1, "api")
			acquire := func(id string, requests ...registry.PermitRequest) error {
				return failure(s.permits().AcquirePermits(s.ctx, id, *a.Fence(), requests))
			}
			for _, request := range []registry.PermitRequest{
				{Path: "call"}, {Run: 1}, s.under("call", 1, "api", "api"), {Path: "call", Run: 1, Estimate: []registry.Amount{{Unit: "1st"}}},
				{Path: "call", Run: 1, Estimate: append(tokens(1), tokens(2)...)},
			} {
				s.refused(registry.CodeInvalidArgument, acquire(a.ProcessID, request))
			}
			s.refused(registry.CodeTooLarge, acquire(a.ProcessID, s.under(strings.Repeat("p", registry.MaxReplayKeyBytes+1), 1)))
			s.refused(registry.CodeNotFound, acquire(s.id("none"), step))
			s.refused(registry.CodeFenced, acquire(s.leasedJob("b").ProcessID, step))
			s.complete(a.ProcessID, outage)
			s.refused(registry.CodeTerminal, acquire(a.ProcessID, step))
		},
	},
}
