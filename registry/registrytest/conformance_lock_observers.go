package registrytest

import (
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

func namesOf(locks []registry.LockStatus) []string {
	return mapped(locks, func(lock registry.LockStatus) string { return lock.Name })
}

// lockObserver follows the changes of the locks that a filter selects.
type lockObserver struct {
	*scene
	filter registry.LockFilter
	cursor string
}

func (s *scene) observeLocks(filter registry.LockFilter) *lockObserver {
	s.Helper()
	first := must(s.locks().AwaitLockChanges(s.ctx, filter, "", registry.MaxClaimWaitMs))(s)
	s.holds(first.Relist && first.Cursor != "" && len(first.Locks) == 0, "the response to the empty cursor is %s", s.form(first))
	return &lockObserver{scene: s, filter: filter, cursor: first.Cursor}
}

// sees asserts that the next changes are those of one lock, which now has this holder.
func (o *lockObserver) sees(id, holder string, fencingToken uint64) {
	o.Helper()
	changes := must(o.locks().AwaitLockChanges(o.ctx, o.filter, o.cursor, uint64(patience.Milliseconds())))(o.scene)
	if changes.Relist || len(changes.Locks) != 1 {
		o.Fatalf("the changes are %s, want one of %s", o.form(changes), id)
	}
	o.cursor = changes.Cursor
	equal(o.scene, "the lock", changes.Locks[0].Name, id)
	equal(o.scene, "the holder", changes.Locks[0].Holder, holder)
	equal(o.scene, "the fencing token", changes.Locks[0].FencingToken, fencingToken)
}

var lockObserverChecks = []Check{
	{
		Name: "locks are listed by name, bytewise, in pages of any size",
		Why:  "spec 5.56, 20.7, A15",
		check: func(s *scene) {
			ids := s.bytewiseIDs(func(id string) { s.lock(strings.TrimPrefix(id, s.prefix), "a") })
			for _, size := range []int{0, 1, 4, len(ids)} {
				s.same(fmt.Sprint("pages of ", size), namesOf(paged(s, size, pagesOf(s.locks().ListLocks, registry.LockFilter{Prefix: s.prefix}))), ids)
			}
			other := must(s.ListNonTerminal(s.ctx, registry.PageRequest{Size: 1}))(s).NextToken
			s.refused(registry.CodeInvalidArgument, failure(s.locks().ListLocks(s.ctx, registry.LockFilter{}, registry.PageRequest{Token: other})))
		},
	},
	{
		Name: "a list of locks has those that match every field of its filter, and no jobs",
		Why:  "spec 5.56, 20.7: an externally owned process counts once it has had a lease",
		check: func(s *scene) {
			s.lock("a", "x")
			s.lock("a/held", "x")
			s.release(s.lock("a/released", "x"))
			s.claim(s.register(lockRegistration(s.id("a/expired"))).ID, owner("x", "1"), 0)
			s.retire(s.lock("a/finished", "x"))
			s.process("a/never leased")
			s.claim(s.process("b"), owner("x", "1"), longTTL)
			job := s.claim(s.work("a/job", registry.Rerunnable), owner("x", "1"), longTTL).ProcessID
			for filter, want := range map[registry.LockFilter][]string{
				{Prefix: s.prefix}:                        {"a", "a/expired", "a/held", "a/released", "b"},
				{Prefix: s.prefix, Held: true}:            {"a", "a/held", "b"},
				{Prefix: s.id("a/")}:                      {"a/expired", "a/held", "a/released"},
				{Name: s.id("a")}:                         {"a"},
				{Name: s.id("a/held"), Prefix: s.id("a")}: {"a/held"},
				{Name: s.id("a"), Prefix: s.id("b")}:      {},
				{Name: s.id("a/released"), Held: true}:    {},
				{Name: s.id("a/")}:                        {},
			} {
				s.same(s.form(filter), namesOf(paged(s, 2, pagesOf(s.locks().ListLocks, filter))), mapped(want, s.id))
			}
			s.same("an expired lock", s.lockStatus(s.id("a/expired")), registry.LockStatus{Name: s.id("a/expired"), Kind: "external"})
			s.refusedFor(job, registry.CodeInvalidArgument, failure(s.locks().ListLocks(s.ctx, registry.LockFilter{Name: job}, registry.PageRequest{})))
		},
	},
	{
		Name: "a listed lock has its holder, the number of its waiters and the first ten",
		Why:  "spec 5.56, 20.7",
		check: func(s *scene) {
			held := s.lock("l", "holder")
			names := strings.Fields("k j i h g f e d c b a")
			for _, name := range names {
				s.enqueue(s.lockRequest("l", name))
			}
			lock := s.lockStatus(held.ProcessID)
			equal(s, "the holder", lock.Holder, "holder")
			equal(s, "the fencing token", lock.FencingToken, held.FencingToken)
			equal(s, "claimed_at_ms", lock.ClaimedAtMs, held.ClaimedAtMs)
			s.holds(lock.ExpiresAtMs >= held.ExpiresAtMs, "the lease expires at %d, but was granted until %d", lock.ExpiresAtMs, held.ExpiresAtMs)
			equal(s, "the number of waiters", lock.WaiterCount, 11)
			s.same("the waiters", waitersOf(lock), names[:10])
			for _, w := range lock.Waiters {
				s.holds(w.SinceMs >= held.ClaimedAtMs && w.SinceMs < held.ExpiresAtMs, "%s has waited since %d, for a lease of %d", w.OwnerID, w.SinceMs, held.ClaimedAtMs)
			}
		},
	},
	{
		Name: "an observer learns of each grant, release, expiry and finish of a lock",
		Why:  "spec 5.56, 20.8: also of plain claims, and whatever Held says",
		check: func(s *scene) {
			id, o := s.id("l"), s.observeLocks(registry.LockFilter{Prefix: s.prefix, Held: true})
			first := s.lock("l", "a")
			o.sees(id, "a", first.FencingToken)
			w := s.enqueue(s.lockRequest("l", "b"))
			s.release(first)
			second := s.locked(s.turnOf(w))
			o.sees(id, "b", second.FencingToken)
			s.release(second)
			o.sees(id, "", 0)
			third := s.claim(id, owner("c", "1"), longTTL)
			o.sees(id, "c", third.FencingToken)
			s.renew(third, 50)
			s.pass(50)
			o.sees(id, "", 0)
			last := s.lock("l", "d")
			o.sees(id, "d", last.FencingToken)
			s.retire(last)
			o.sees(id, "", 0)
		},
	},
	{
		Name: "an observer gets the present state of the locks that its filter selects",
		Why:  "spec 5.56, 20.8: it may skip states, but never goes back",
		check: func(s *scene) {
			byName, byPrefix := s.observeLocks(registry.LockFilter{Name: s.id("l")}), s.observeLocks(registry.LockFilter{Prefix: s.id("l/")})
			s.lock("m", "a")
			s.claim(s.work("l/job", registry.Rerunnable), owner("a", "1"), longTTL)
			idle := must(s.locks().AwaitLockChanges(s.ctx, byPrefix.filter, byPrefix.cursor, 20))(s)
			s.holds(!idle.Relist && len(idle.Locks) == 0, "the response after a wait without changes is %s", s.form(idle))
			byPrefix.cursor = idle.Cursor
			s.release(s.lock("l", "a"))
			last, below := s.lock("l", "b"), s.lock("l/1", "c")
			byName.sees(last.ProcessID, "b", last.FencingToken)
			byPrefix.sees(below.ProcessID, "c", below.FencingToken)
		},
	},
	{
		Name:  "an observer learns of an expiry, which makes no revision, and of a lock that has since been deleted",
		Why:   "spec 5.56, 20.8",
		Needs: NeedsClock,
		check: ifImplemented(func(s *scene, _ registry.Locks) {
			held := s.renew(s.temporaryLock("l", 0), 1000)
			prompt, slow, before := s.observeLocks(registry.LockFilter{}), s.observeLocks(registry.LockFilter{}), s.revision()
			s.pass(1000)
			prompt.sees(held.ProcessID, "", 0)
			equal(s, "the revision", s.revision(), before)
			s.passLeaseTime(10_000)
			s.refused(registry.CodeNotFound, failure(s.GetProcess(s.ctx, held.ProcessID)))
			slow.sees(held.ProcessID, "", 0)
		}),
	},
	{
		Name: "an unknown cursor asks for a new list, and a filter has the size limit of an ID",
		Why:  "spec 5.56, 20.8, A16",
		check: func(s *scene) {
			filter := registry.LockFilter{Prefix: s.prefix}
			known := s.observeLocks(filter).cursor
			for _, cursor := range []string{"unknown", "another leader." + known, known + "99999999"} {
				changes := must(s.locks().AwaitLockChanges(s.ctx, filter, cursor, registry.MaxClaimWaitMs))(s)
				s.holds(changes.Relist && changes.Cursor != cursor, "the response to the cursor %q is %s", cursor, s.form(changes))
			}
			long := strings.Repeat("x", registry.MaxIDBytes+1)
			for _, filter := range []registry.LockFilter{{Name: long}, {Prefix: long}} {
				s.refused(registry.CodeTooLarge, failure(s.locks().ListLocks(s.ctx, filter, registry.PageRequest{})))
				s.refused(registry.CodeTooLarge, failure(s.locks().AwaitLockChanges(s.ctx, filter, known, 0)))
			}
		},
	},
}
