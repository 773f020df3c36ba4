package fsm

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func newLockRig(t *testing.T) *rig { return newRigAt(t, 7) }

func temporaryLock(id string) *RegisterProcess {
	return &RegisterProcess{Registration: rules.LockRegistration(id, ""), Hash: hashOf("lock", id), Temporary: true}
}

// passLeaseTime needs several entries, because each advances lease time by two seconds at most.
func (r *rig) passLeaseTime(ms uint64) {
	r.Helper()
	for ; ms > 0; ms -= min(ms, 2000) {
		r.tick(min(ms, 2000))
	}
}

func (r *rig) deleteLocks() EntryResult {
	r.Helper()
	return r.entry(r.term, r.term, Command{Body: &DeleteLocks{}})
}

// wantDeletedAfter checks to the millisecond when a lock is deleted, and that the leader wakes up for that.
func (r *rig) wantDeletedAfter(id string, ms uint64) {
	r.Helper()
	r.m.Read(func(v View) {
		needed, dueMs := v.NeedsTime()
		want(r, "the leader needs time", needed && !v.NeedsClockOnly(), true)
		want(r, "the time until the deletion", dueMs, ms)
	})
	r.passLeaseTime(ms - 1)
	want(r, "changes a millisecond earlier", len(r.deleteLocks().Changes), 0)
	r.tick(1)
	changes := r.deleteLocks().Changes
	if len(changes) != 1 || changes[0].Kind != registry.ChangePruned || r.m.Process(id) != nil {
		r.Fatalf("the lock was not deleted when it was due: %+v", changes)
	}
	r.m.Read(func(v View) {
		needed, _ := v.NeedsTime()
		want(r, "the leader needs time afterward", needed || !v.NeedsClockOnly(), false)
	})
}

func TestTemporaryLock_StaysForTenSeconds(t *testing.T) {
	restore := func(r *rig) {
		r.m.Begin(Beginning{ClusterID: "new", Member: Member{"n9", "i9"}, First: 1 << 40, ClockMs: r.position().ClockMs})
		r.takeover(2)
	}
	// The lease has 5 s left when free is called.
	for name, test := range map[string]struct {
		free   func(r *rig)
		leftMs uint64
	}{
		"a release":           {func(r *rig) { r.must(release("l", "a")) }, 10_000},
		"a release for retry": {func(r *rig) { r.must(&ReleaseForRetry{ProcessID: "l", LeaseToken: "a"}) }, 10_000},
		"a suspension": {func(r *rig) {
			r.must(&Park{ProcessID: "l", LeaseToken: "a", Parking: registry.Parking{EventTypes: []string{"note"}}})
		}, 10_000},
		"an expiry": {func(r *rig) { r.passLeaseTime(5500) }, 9500},
		"a release after the expiry": {func(r *rig) {
			r.passLeaseTime(8000)
			r.must(release("l", "a"))
		}, 7000},
		"a restore": {func(r *rig) {
			restore(r)
			r.passLeaseTime(lockDelayMs)
		}, 10_000},
		"a restore after the expiry": {func(r *rig) {
			r.passLeaseTime(8000)
			restore(r)
			r.m.state.LocksFromMs = 0 // or the leader would still need time after the deletion
		}, 7000},
		"a long election": {func(r *rig) {
			r.must(release("l", "a"))
			r.pass(60_000)
			r.takeover(2)
		}, 10_000},
	} {
		t.Run(name, func(t *testing.T) {
			r := newLockRig(t)
			r.must(temporaryLock("l"))
			first := r.must(claim("l", 20_000, "a")).Lease.FencingToken
			r.passLeaseTime(15_000)
			want(t, "changes while the lock is held", len(r.deleteLocks().Changes), 0)
			test.free(r)
			r.replica().wantDeletedAfter("l", test.leftMs)
			r.wantDeletedAfter("l", test.leftMs)
			r.passLeaseTime(lockDelayMs)
			r.must(temporaryLock("l"))
			if next := r.must(claim("l", 1000, "b")).Lease.FencingToken; next <= first {
				t.Errorf("the fencing token %d follows %d", next, first)
			}
		})
	}
}

func TestDeleteLocks_IsBounded(t *testing.T) {
	r := newLockRig(t)
	var commands []Command
	for i := range maxPrunedProcesses {
		commands = append(commands, Command{Body: temporaryLock(rowID(i + 1))})
	}
	r.entry(r.term, r.term, commands...)
	r.pass(1)
	r.must(temporaryLock(rowID(0)))
	r.passLeaseTime(10_000)
	before := r.position().Revision
	want(t, "the locks that one command deletes", len(r.deleteLocks().Changes), maxPrunedProcesses)
	want(t, "the revision", r.position().Revision, before+1)
	want(t, "the lock that became due last is left", r.m.Process(rowID(0)) != nil, true)
	r.m.Read(func(v View) {
		needed, dueMs := v.NeedsTime()
		want(t, "the leader goes on at once", v.HasLocksToDelete() && needed && dueMs == 0, true)
	})
	want(t, "the locks that the next command deletes", len(r.deleteLocks().Changes), 1)
}

func TestTemporaryLock_LeavesNothing(t *testing.T) {
	r := newLockRig(t)
	r.must(&RegisterArchive{ID: "a"})
	before := r.memoryUsed()
	for _, body := range []Body{
		temporaryLock("released"), claim("released", 1000, "a"), release("released", "a"),
		temporaryLock("expired"), claim("expired", 1000, "b"), temporaryLock("unused"),
	} {
		result := r.entry(r.term, r.term, Command{Body: body})
		r.done(result.Results[0])
		want(t, fmt.Sprintf("the milestones of %T", body), len(result.Milestones), 0)
	}
	want(t, "the locks count against the quota", r.memoryUsed() > before, true)
	r.passLeaseTime(11_000)
	result := r.deleteLocks()
	want(t, "the deleted locks", len(result.Changes), 3)
	want(t, "the milestones of the deletion", len(result.Milestones), 0)
	want(t, "the bytes of the state", r.memoryUsed(), before)
	r.wantBacklog("")
	r.m.Read(func(v View) {
		want(t, "the counts", v.Counts(), Counts{})
		want(t, "the kinds with work", len(v.WorkCounts(10, func(string) bool { return true })), 0)
	})
}

func TestTemporaryLock_NeedsFormat7(t *testing.T) {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 6})
	permanent := temporaryLock("l")
	permanent.Temporary = false
	for body, code := range map[Body]registry.Code{temporaryLock("l"): registry.CodeUnsupported, &DeleteLocks{}: registry.CodeUnsupported, permanent: 0} {
		_, err := r.m.Encode(Command{Body: body})
		wantCode(t, fmt.Sprintf("%T", body), err, code)
	}
}

func TestLockViews_HideOtherKinds(t *testing.T) {
	r := newLockRig(t)
	r.must(&RegisterProcess{Registration: rules.LockRegistration("l", "invoice"), Hash: hashOf("l")})
	r.must(claim("l", 1000, "a"))
	mailer := &registry.Caller{Role: registry.RoleApp, Kinds: []string{"mail"}}
	r.m.Read(func(v View) {
		// The observer's change is of an earlier lock with the same name.
		got := v.LockAfter(HolderChange{ProcessID: "l", Kind: "mail", Lock: true}, mailer)
		want(t, "the status", dump(got), dump(registry.LockStatus{Name: "l", Kind: "mail"}))
		page, err := v.ListLocks(registry.LockFilter{}, registry.PageRequest{}, mailer, func(*registry.LockStatus) {})
		wantCode(t, "the list", err, 0)
		want(t, "the listed locks", len(page.Items), 0)
	})
}
