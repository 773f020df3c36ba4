package registrytest

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

func (s *scene) locks() registry.Locks { return s.Registry.(registry.Locks) }

// lockRequest tries once to get a lock, and creates it if necessary.
func (s *scene) lockRequest(name, ownerID string) registry.LockRequest {
	return registry.LockRequest{Name: s.id(name), Owner: owner(ownerID, "1"), TTLMs: longTTL, Register: true}
}

func (s *scene) tryLock(request registry.LockRequest) (registry.LockOutcome, error) {
	return s.locks().AcquireLock(s.ctx, request)
}

// locked asserts that a call of AcquireLock has returned a lease.
func (s *scene) locked(outcome registry.LockOutcome, err error) registry.ProcessLease {
	s.Helper()
	s.done(err)
	if outcome.Acquired == nil {
		s.Fatalf("the outcome is %s, want Acquired", s.form(outcome))
	}
	s.same("the outcome", outcome, registry.LockOutcome{Acquired: outcome.Acquired})
	return *outcome.Acquired
}

// lockedOut asserts that a call of AcquireLock has named a holder instead.
func (s *scene) lockedOut(outcome registry.LockOutcome, err error) registry.LockOutcome {
	s.Helper()
	s.done(err)
	if outcome.Acquired != nil || outcome.Holder == nil {
		s.Fatalf("the outcome is %s, want a holder", s.form(outcome))
	}
	return outcome
}

func (s *scene) lock(name, ownerID string) registry.ProcessLease {
	s.Helper()
	return s.locked(s.tryLock(s.lockRequest(name, ownerID)))
}

// retire finishes a lock as its holder, and keeps the lease.
func (s *scene) retire(held registry.ProcessLease) {
	s.Helper()
	must(s.CompleteProcess(s.ctx, held.ProcessID, success(`1`), held.Fence()))(s)
}

func (s *scene) listLocks(filter registry.LockFilter) []registry.LockStatus {
	s.Helper()
	return all(s, pagesOf(s.locks().ListLocks, filter))
}

// lockStatus is used instead of GetProcessLease, which a queue takes for a client that polls.
func (s *scene) lockStatus(id string) registry.LockStatus {
	s.Helper()
	found := s.listLocks(registry.LockFilter{Name: id})
	if len(found) != 1 {
		s.Fatalf("the list for the name %s is %s", id, s.form(found))
	}
	return found[0]
}

func waitersOf(lock registry.LockStatus) []string {
	return mapped(lock.Waiters, func(w registry.LockWaiter) string { return w.OwnerID })
}

// waiter repeats a request in the background until it has the lock or fails.
type waiter struct {
	cancel   context.CancelFunc
	finished chan struct{}
	outcome  registry.LockOutcome
	err      error
}

// enqueue starts a waiter, and returns once it is in the queue.
func (s *scene) enqueue(request registry.LockRequest) *waiter {
	s.Helper()
	ctx, cancel := context.WithCancel(s.ctx)
	w := &waiter{cancel: cancel, finished: make(chan struct{})}
	id, ownerID := request.Name, request.Owner.OwnerID
	if request.Slots > 0 {
		id += "/slot-0"
	}
	request.WaitMs, request.KeepPlace = registry.MaxLockWaitMs, true
	before := s.lockStatus(id).WaiterCount
	go func() {
		defer close(w.finished)
		for w.err == nil && w.outcome.Acquired == nil {
			time.Sleep(time.Duration(w.outcome.RetryAfterMs) * time.Millisecond)
			w.outcome, w.err = s.locks().AcquireLock(ctx, request)
			request.Place = w.outcome.Place
		}
	}()
	s.eventually(ownerID+" is in the queue", func() bool { return s.lockStatus(id).WaiterCount > before })
	return w
}

// turnOf returns the result of a waiter's last call.
func (s *scene) turnOf(w *waiter) (registry.LockOutcome, error) {
	s.Helper()
	select {
	case <-w.finished:
	case <-time.After(patience):
		s.Fatalf("the waiter's turn has not come")
	}
	return w.outcome, w.err
}

// lockRegistration is how every release registers a lock.
func lockRegistration(id string) registry.ProcessRegistration { return declaring(id) }

var lockChecks = []Check{
	{
		Name: "a lock is an ordinary lease, which excludes claims and is excluded by them",
		Why:  "spec 5.56, 20.1: old and new clients exclude each other on one name",
		check: func(s *scene) {
			first := s.lock("l", "a")
			equal(s, "the process", first.ProcessID, s.id("l"))
			s.same("the owner", first.Owner, owner("a", "1"))
			equal(s, "the TTL", first.ExpiresAtMs-first.ClaimedAtMs, longTTL)
			equal(s, "the holder for a claim", s.busy(s.ClaimProcessLease(s.ctx, first.ProcessID, owner("b", "1"), longTTL)).FencingToken, first.FencingToken)
			s.register(lockRegistration(first.ProcessID))
			s.release(s.renew(first, longTTL))
			second := s.claim(first.ProcessID, owner("b", "1"), longTTL)
			s.holds(second.FencingToken > first.FencingToken, "the fencing token %d follows %d", second.FencingToken, first.FencingToken)
			equal(s, "the holder for AcquireLock", s.lockedOut(s.tryLock(s.lockRequest("l", "a"))).Holder.FencingToken, second.FencingToken)
		},
	},
	{
		Name: "one of many callers that create a lock at once gets it",
		Why:  "spec 5.56, 20.2",
		check: func(s *scene) {
			outcomes := together(s, 8, func(i int) (registry.LockOutcome, error) { return s.tryLock(s.lockRequest("l", string(rune('a'+i)))) })
			equal(s, "holders", len(slices.DeleteFunc(outcomes, func(o registry.LockOutcome) bool { return o.Acquired == nil })), 1)
		},
	},
	{
		Name: "a call that tries once names the holder and keeps no place",
		Why:  "spec 5.56, 20.2",
		check: func(s *scene) {
			held := s.lock("l", "a")
			equal(s, "the holder", s.lockedOut(s.tryLock(s.lockRequest("l", "b"))).Holder.Owner.OwnerID, "a")
			equal(s, "waiters", s.lockStatus(held.ProcessID).WaiterCount, 0)
			s.release(held)
			s.lock("l", "c")
		},
	},
	{
		Name: "waiters get a lock in the order of their arrival",
		Why:  "spec 5.56, 20.3: a holder that returns goes to the back",
		check: func(s *scene) {
			held := s.lock("l", "first")
			var waiters []*waiter
			for _, name := range []string{"c", "a", "d", "b"} {
				waiters = append(waiters, s.enqueue(s.lockRequest("l", name)))
			}
			for i := 0; i < len(waiters); i++ {
				s.release(held)
				next := s.locked(s.turnOf(waiters[i]))
				s.holds(next.FencingToken > held.FencingToken, "the fencing token %d follows %d", next.FencingToken, held.FencingToken)
				equal(s, "the TTL after waiting", next.ExpiresAtMs-next.ClaimedAtMs, longTTL)
				held = next
				if i == 0 {
					waiters = append(waiters, s.enqueue(s.lockRequest("l", "first")))
				}
			}
		},
	},
	{
		Name: "a waiter that presents its place regains it",
		Why:  "spec 5.56, 20.3: a new leader knows no waiters either",
		check: func(s *scene) {
			held, early := s.lock("l", "holder"), s.lockRequest("l", "early")
			early.WaitMs = 1
			early.Place = s.lockedOut(s.tryLock(early)).Place
			s.holds(early.Place > 0, "the call returned no place")
			equal(s, "the place after another call", s.lockedOut(s.tryLock(early)).Place, early.Place)
			late := s.enqueue(s.lockRequest("l", "late"))
			returned := s.enqueue(early)
			s.release(held)
			s.release(s.locked(s.turnOf(returned)))
			s.locked(s.turnOf(late))
		},
	},
	{
		Name: "a call returns a place instead of waiting for longer than the limit",
		Why:  "spec 5.56, 20.2: a grant must arrive before its first renewal is due",
		check: func(s *scene) {
			s.lock("l", "holder")
			request := s.lockRequest("l", "a")
			request.WaitMs, request.KeepPlace = maxUint64, true
			request.Place = s.lockedOut(s.tryLock(request)).Place
			request.TTLMs = 30
			equal(s, "the place", s.lockedOut(s.tryLock(request)).Place, request.Place)
		},
	},
	{
		Name: "the first waiter gets a lock whose lease expires",
		Why:  "spec 5.56, 20.3",
		check: func(s *scene) {
			held := s.lock("l", "holder")
			w := s.enqueue(s.lockRequest("l", "a"))
			s.renew(held, 50)
			s.pass(50)
			s.locked(s.turnOf(w))
			s.refused(registry.CodeLeaseExpired, failure(s.RenewProcessLease(s.ctx, held, longTTL)))
		},
	},
	{
		Name: "a canceled waiter leaves the queue",
		Why:  "spec 5.56, 20.3",
		check: func(s *scene) {
			held := s.lock("l", "holder")
			canceled, next := s.enqueue(s.lockRequest("l", "a")), s.enqueue(s.lockRequest("l", "b"))
			canceled.cancel()
			s.holds(failure(s.turnOf(canceled)) != nil, "the canceled call succeeded")
			s.eventually("only b waits", func() bool { return slices.Equal(waitersOf(s.lockStatus(held.ProcessID)), []string{"b"}) })
			s.release(held)
			s.locked(s.turnOf(next))
		},
	},
	{
		Name: "the holder's own call extends its lease without waiting",
		Why:  "spec 5.56, 20.2: a lost grant would otherwise wait behind itself",
		check: func(s *scene) {
			held := s.lock("l", "holder")
			s.enqueue(s.lockRequest("l", "a"))
			again := s.lock("l", "holder")
			s.same("the fence", again.Fence(), held.Fence())
			other := s.lockRequest("l", "holder")
			other.Owner.IncarnationID = "2"
			s.lockedOut(s.tryLock(other))
		},
	},
	{
		Name: "a repeat of AcquireLock under its request ID gets the first grant without waiting",
		Why:  "spec 5.56, 20.2, A9: a call that did not get the lock leaves its request ID unused",
		check: ifImplemented(func(s *scene, _ registry.Sessions) {
			held, request, ctx := s.lock("l", "holder"), s.lockRequest("l", "a"), s.stamped(s.open(), 1)
			s.lockedOut(s.locks().AcquireLock(ctx, request))
			s.release(held)
			first := s.locked(s.locks().AcquireLock(ctx, request))
			next := s.enqueue(s.lockRequest("l", "b"))
			s.release(first)
			s.locked(s.turnOf(next))
			s.same("the repeat", s.locked(s.locks().AcquireLock(ctx, request)), first)
			equal(s, "the holder", s.lockStatus(first.ProcessID).Holder, "b")
		}),
	},
	{
		Name: "the ID of a job names a lock only with AllowJob",
		Why:  "spec 5.56, 20.2: a handler that locks its own job's ID would hang",
		check: func(s *scene) {
			job := s.job("job", registry.Rerunnable)
			job.EventTypes = []registry.ProcessEventType{eventType("work.step")}
			s.register(job)
			request := s.lockRequest("job", "a")
			s.refusedFor(job.ID, registry.CodeInvalidArgument, failure(s.tryLock(request)))
			s.holds(s.lease(job.ID) == nil, "the rejected call has leased the job")
			request.AllowJob = true
			s.locked(s.tryLock(request))
			request.AllowJob, request.Owner = false, owner("b", "1")
			s.refusedFor(job.ID, registry.CodeInvalidArgument, failure(s.tryLock(request)))
			s.complete(job.ID, success(`1`))
			s.refusedFor(job.ID, registry.CodeTerminal, failure(s.tryLock(request)))
			s.process("no job")
			s.lock("no job", "a")
		},
	},
	{
		Name: "a missing lock is created only with Register",
		Why:  "spec 5.56, 20.2",
		check: func(s *scene) {
			request := s.lockRequest("l", "a")
			request.Register, request.WaitMs = false, registry.MaxLockWaitMs
			s.refusedFor(request.Name, registry.CodeNotFound, failure(s.tryLock(request)))
			s.refused(registry.CodeNotFound, failure(s.GetProcess(s.ctx, request.Name)))
			s.register(lockRegistration(request.Name))
			s.locked(s.tryLock(request))
		},
	},
	{
		Name: "the waiters of a lock that finishes fail, although it is still held",
		Why:  "spec 5.56, 20.3",
		check: func(s *scene) {
			held := s.lock("l", "holder")
			id := held.ProcessID
			first, second := s.enqueue(s.lockRequest("l", "a")), s.enqueue(s.lockRequest("l", "b"))
			s.retire(held)
			s.refusedFor(id, registry.CodeTerminal, failure(s.turnOf(first)))
			s.refusedFor(id, registry.CodeTerminal, failure(s.turnOf(second)))
			s.refusedFor(id, registry.CodeTerminal, failure(s.tryLock(s.lockRequest("l", "c"))))
		},
	},
	{
		Name: "only its holder finishes a held lock",
		Why:  "spec 5.56, 20.1",
		check: func(s *scene) {
			held := s.lock("l", "a")
			s.refusedFor(held.ProcessID, registry.CodeFenced, failure(s.CompleteProcess(s.ctx, held.ProcessID, success(`1`), nil)))
			s.refusedFor(held.ProcessID, registry.CodeFenced, failure(s.AppendEvent(s.ctx, held.ProcessID, registry.ForcedCancelRequest(held.ProcessID, nil), nil)))
			s.release(held)
			s.complete(held.ProcessID, success(`1`))
		},
	},
	{
		Name: "calls about jobs do not reach a process that AcquireLock has taken",
		Why:  "spec 5.56, 20.1: a plain claim changes nothing",
		check: func(s *scene) {
			lock, claimed := s.process("lock"), s.process("claimed")
			s.lock("lock", "a")
			s.claim(claimed, owner("a", "1"), longTTL)
			filter := registry.ProcessListFilter{IDPrefix: s.prefix}
			s.same("the marks", mapped(s.list(filter), func(r registry.ProcessRecord) bool { return r.Lock }), []bool{false, true})
			ctx := registry.WithoutLocks(s.ctx)
			s.same("the list", idsOf(must(s.ListProcesses(ctx, filter, registry.PageRequest{}))(s).Items), []string{claimed})
			s.refusedFor(lock, registry.CodeInvalidArgument, failure(s.GetProcess(ctx, lock)))
			s.refusedFor(lock, registry.CodeInvalidArgument, failure(s.AppendEvent(ctx, lock, registry.CancelRequest(lock, nil), nil)))
			must(s.AppendEvent(ctx, claimed, registry.CancelRequest(claimed, nil), nil))(s)
		},
	},
	{
		Name: "the call that creates a lock chooses its kind",
		Why:  "spec 5.56, 20.1",
		check: func(s *scene) {
			equal(s, "the default kind", s.get(s.lock("plain", "a").ProcessID).Identity.Kind, "external")
			request := s.lockRequest("l", "a")
			request.Kind = s.prefix
			s.release(s.locked(s.tryLock(request)))
			request.Kind, request.Temporary = "other", true
			s.locked(s.tryLock(request))
			record, status := s.get(request.Name), s.lockStatus(request.Name)
			equal(s, "the kind of the record", record.Identity.Kind, s.prefix)
			equal(s, "the disposition", record.Disposition, registry.ExternallyOwned)
			equal(s, "the listed kind", status.Kind, s.prefix)
			equal(s, "temporary", status.Temporary, false)
		},
	},
	{
		Name: "AcquireLock rejects invalid arguments before it creates anything",
		Why:  "spec 5.56, 20.2, A16",
		check: func(s *scene) {
			longest := s.id(strings.Repeat("x", registry.MaxIDBytes-len(s.prefix)))
			rejects := func(code registry.Code, change func(*registry.LockRequest)) {
				s.Helper()
				request := s.lockRequest("l", "a")
				change(&request)
				s.refused(code, failure(s.tryLock(request)))
			}
			rejects(registry.CodeInvalidArgument, func(r *registry.LockRequest) { r.Name = "" })
			rejects(registry.CodeInvalidArgument, func(r *registry.LockRequest) { r.Name, r.Slots = "", 1 })
			rejects(registry.CodeInvalidArgument, func(r *registry.LockRequest) { r.Name = " " })
			rejects(registry.CodeInvalidArgument, func(r *registry.LockRequest) { r.Name += "\xff" })
			rejects(registry.CodeInvalidArgument, func(r *registry.LockRequest) { r.Kind = "\xff" })
			rejects(registry.CodeInvalidArgument, func(r *registry.LockRequest) { r.Owner.IncarnationID = "" })
			rejects(registry.CodeInvalidArgument, func(r *registry.LockRequest) { r.TTLMs = 0 })
			rejects(registry.CodeInvalidArgument, func(r *registry.LockRequest) { r.TTLMs = registry.MaxLeaseTTLMs + 1 })
			rejects(registry.CodeTooLarge, func(r *registry.LockRequest) { r.Name = longest + "x" })
			rejects(registry.CodeTooLarge, func(r *registry.LockRequest) { r.Name, r.Slots = longest, 1 })
			rejects(registry.CodeTooLarge, func(r *registry.LockRequest) { r.Kind = strings.Repeat("k", 1<<16) })
			rejects(registry.CodeInvalidArgument, func(r *registry.LockRequest) { r.Slots = registry.MaxLockSlots + 1 })
			s.same("the locks", namesOf(s.listLocks(registry.LockFilter{Prefix: s.prefix})), []string{})
			s.locked(s.tryLock(registry.LockRequest{Name: longest, Owner: owner("a", "1"), TTLMs: registry.MaxLeaseTTLMs, Register: true, Place: maxUint64}))
			s.locked(s.tryLock(s.slotRequest("a", registry.MaxLockSlots)))
		},
	},
}

func (s *scene) slotRequest(ownerID string, slots uint32) registry.LockRequest {
	request := s.lockRequest("s", ownerID)
	request.Slots = slots
	return request
}

var slotChecks = []Check{
	{
		Name: "a semaphore has as many holders as slots, and one queue",
		Why:  "spec 5.56, 20.1",
		check: func(s *scene) {
			leases := together(s, 3, func(i int) (registry.LockOutcome, error) { return s.tryLock(s.slotRequest(string(rune('a'+i)), 3)) })
			held := mapped(leases, func(o registry.LockOutcome) registry.ProcessLease { return s.locked(o, nil) })
			slices.SortFunc(held, func(a, b registry.ProcessLease) int { return strings.Compare(a.ProcessID, b.ProcessID) })
			s.same("the slots", mapped(held, func(l registry.ProcessLease) string { return l.ProcessID }), []string{s.id("s/slot-0"), s.id("s/slot-1"), s.id("s/slot-2")})
			s.refused(registry.CodeNotFound, failure(s.GetProcess(s.ctx, s.id("s"))))
			s.lockedOut(s.tryLock(s.slotRequest("d", 3)))
			first, second := s.enqueue(s.slotRequest("e", 3)), s.enqueue(s.slotRequest("f", 3))
			s.same("the waiters of the last slot", waitersOf(s.lockStatus(held[2].ProcessID)), []string{"e", "f"})
			s.release(held[2])
			equal(s, "the first waiter's slot", s.locked(s.turnOf(first)).ProcessID, held[2].ProcessID)
			s.release(held[0])
			equal(s, "the second waiter's slot", s.locked(s.turnOf(second)).ProcessID, held[0].ProcessID)
		},
	},
	{
		Name: "no holder shares a name with more holders than its call allowed",
		Why:  "spec 5.56, 20.1: a lock allows one",
		check: func(s *scene) {
			for _, slots := range [][]uint32{{0, 1}, {1, 0}, {0, 2}, {1, 2}, {2, 3, 3}, {3, 3, 2}} {
				var held []registry.ProcessLease
				for i, count := range slots[:len(slots)-1] {
					held = append(held, s.locked(s.tryLock(s.slotRequest(string(rune('a'+i)), count))))
				}
				last := s.slotRequest("z", slots[len(slots)-1])
				s.lockedOut(s.tryLock(last))
				s.release(held[0])
				held[0] = s.locked(s.tryLock(last))
				for _, lease := range held {
					s.release(lease)
				}
			}
		},
	},
	{
		Name: "a lock and all numbers of slots have one queue",
		Why:  "spec 5.56, 20.3: a waiter with a small number would otherwise starve",
		check: func(s *scene) {
			s.release(s.lock("s", "a"))
			first, second := s.locked(s.tryLock(s.slotRequest("a", 3))), s.locked(s.tryLock(s.slotRequest("b", 3)))
			lock := s.enqueue(s.lockRequest("s", "c"))
			wide, narrow := s.enqueue(s.slotRequest("d", 3)), s.enqueue(s.slotRequest("e", 2))
			s.release(first)
			s.same("the waiters beside a free slot", waitersOf(s.lockStatus(s.id("s"))), []string{"c", "d", "e"})
			s.release(second)
			alone := s.locked(s.turnOf(lock))
			s.same("the held locks", namesOf(s.listLocks(registry.LockFilter{Prefix: s.prefix, Held: true})), []string{s.id("s")})
			s.release(alone)
			s.locked(s.turnOf(wide))
			s.locked(s.turnOf(narrow))
		},
	},
	{
		Name: "a waiter cannot reclaim a lease that it could not be granted",
		Why:  "spec 5.56, 20.2",
		check: func(s *scene) {
			request := s.slotRequest("a", 2)
			request.Owner.Liveness = registry.LeaseOwnerLiveness{Kind: registry.LivenessLocalProcess, HostID: "h", BootID: "b", PID: 1, ProcessStart: "1"}
			held := s.locked(s.tryLock(request))
			holder := s.lockedOut(s.tryLock(s.lockRequest("s", "b"))).Holder
			equal(s, "the holder's lock", holder.ProcessID, held.ProcessID)
			equal(s, "the holder's host", holder.Owner.Liveness.HostID, "")
		},
	},
	{
		Name: "a retry finds the slot that it has already got",
		Why:  "spec 5.56, 20.2: also if a lower slot has become free",
		check: func(s *scene) {
			lower, own := s.locked(s.tryLock(s.slotRequest("a", 2))), s.locked(s.tryLock(s.slotRequest("b", 2)))
			s.release(lower)
			again := s.locked(s.tryLock(s.slotRequest("b", 2)))
			equal(s, "the slot", again.ProcessID, own.ProcessID)
			s.same("the fence", again.Fence(), own.Fence())
			equal(s, "the holder of the other slot", s.lockStatus(lower.ProcessID).Holder, "")
		},
	},
	{
		Name: "a repeat under its request ID gets the same slot, even after releasing it",
		Why:  "spec 5.56, 20.2, A9",
		check: ifImplemented(func(s *scene, _ registry.Sessions) {
			lower, ctx := s.locked(s.tryLock(s.slotRequest("a", 2))), s.stamped(s.open(), 1)
			own := s.locked(s.locks().AcquireLock(ctx, s.slotRequest("b", 2)))
			s.release(lower)
			s.release(own)
			s.same("the repeat", s.locked(s.locks().AcquireLock(ctx, s.slotRequest("b", 2))), own)
			s.same("the held slots", namesOf(s.listLocks(registry.LockFilter{Prefix: s.prefix, Held: true})), []string{})
		}),
	},
	{
		Name: "a semaphore is rejected if another process has the ID of a slot",
		Why:  "spec 5.56, 20.2",
		check: func(s *scene) {
			foreign := s.register(lockRegistration(s.id("s/slot-1"))).ID
			s.refusedFor(foreign, registry.CodeAlreadyExists, failure(s.tryLock(s.slotRequest("a", 2))))
			s.same("the held locks", namesOf(s.listLocks(registry.LockFilter{Prefix: s.prefix, Held: true})), []string{})
			s.locked(s.tryLock(s.slotRequest("a", 1)))
		},
	},
}

func (s *scene) temporaryLock(name string, slots uint32) registry.ProcessLease {
	s.Helper()
	request := s.lockRequest(name, "a")
	request.Temporary, request.Slots = true, slots
	return s.locked(s.tryLock(request))
}

// passLeaseTime advances a frozen clock in steps, because one entry advances lease time by two seconds at most.
func (s *scene) passLeaseTime(ms uint64) {
	s.Helper()
	for ; ms > 0; ms -= min(ms, 2000) {
		s.Advance(min(ms, 2000))
		s.revision()
	}
}

// A check on a shared registry leaves no free temporary lock, whose deletion would disturb a later check.
var temporaryLockChecks = []Check{
	{
		Name: "a matching registration, an event or a handle grant makes a temporary lock permanent",
		Why:  "spec 5.56, 20.6",
		check: func(s *scene) {
			for name, keep := range map[string]func(id string){
				"registration": func(id string) { s.register(lockRegistration(id)) },
				"event":        func(id string) { s.append(id, event("process.resumed", `{}`, "")) },
				"grant":        func(id string) { s.grant(s.session("a"), id) },
			} {
				id := s.temporaryLock(name, 0).ProcessID
				s.refused(registry.CodeAlreadyExists, failure(s.RegisterProcess(s.ctx, plain(id))))
				s.lock(name, "a")
				equal(s, "temporary before the "+name, s.lockStatus(id).Temporary, true)
				keep(id)
				equal(s, "temporary after the "+name, s.lockStatus(id).Temporary, false)
			}
		},
	},
	{
		Name:  "a temporary lock is deleted when it has been free for ten seconds, and its tokens still grow",
		Why:   "spec 5.56, 20.6",
		Needs: NeedsClock,
		check: ifImplemented(func(s *scene, _ registry.Locks) {
			exist := func(names ...string) {
				s.Helper()
				s.same("the locks", namesOf(s.listLocks(registry.LockFilter{Prefix: s.prefix})), mapped(names, s.id))
			}
			s.temporaryLock("held", 0)
			s.release(s.lock("permanent", "a"))
			s.renew(s.temporaryLock("expired", 0), 3000)
			slot, released := s.temporaryLock("s", 2), s.temporaryLock("released", 0)
			s.pass(1000)
			s.release(slot)
			s.release(released)
			s.passLeaseTime(9999)
			exist("expired", "held", "permanent", "released", "s/slot-0")
			s.pass(1)
			exist("expired", "held", "permanent")
			s.pass(2000)
			exist("held", "permanent")
			s.refused(registry.CodeNotFound, failure(s.GetProcess(s.ctx, released.ProcessID)))
			again := s.temporaryLock("released", 0)
			s.holds(again.FencingToken > released.FencingToken, "the fencing token %d follows %d", again.FencingToken, released.FencingToken)
			s.refused(registry.CodeLeaseExpired, failure(s.RenewProcessLease(s.ctx, released, longTTL)))
		}),
	},
}
