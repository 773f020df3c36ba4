package fsm

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// newSemaphoreRig has the lock "n", and four slots of that name.
func newSemaphoreRig(t *testing.T) *rig {
	r := newRigAt(t, LockFormat)
	r.must(registering(rules.MarkedLockRegistration("n", "")))
	for _, id := range rules.LockIDs("n", 4) {
		r.must(registering(rules.SlotRegistration(id, "")))
	}
	return r
}

// Covers G27.
func TestClaim_KeepsTheBoundOfEveryHolder(t *testing.T) {
	lock, plainLock := acquiring("n", 0, "lock"), claim("n", 5000, "plain")
	slot := func(number int, of uint32) *ClaimProcessLease {
		return acquiring(fmt.Sprint("n/slot-", number), of, fmt.Sprint(number))
	}
	for name, test := range map[string]struct {
		holders []*ClaimProcessLease
		next    *ClaimProcessLease
		busy    bool
	}{
		"a slot beside the lock":           {[]*ClaimProcessLease{lock}, slot(0, 4), true},
		"a slot beside a plain claim":      {[]*ClaimProcessLease{plainLock}, slot(0, 4), true},
		"the lock beside a slot":           {[]*ClaimProcessLease{slot(3, 4)}, lock, true},
		"a plain claim beside a slot":      {[]*ClaimProcessLease{slot(3, 4)}, plainLock, true},
		"a larger number that fits":        {[]*ClaimProcessLease{slot(0, 2)}, slot(1, 4), false},
		"above another holder's number":    {[]*ClaimProcessLease{slot(0, 2), slot(1, 4)}, slot(2, 4), true},
		"above its own number":             {[]*ClaimProcessLease{slot(2, 4), slot(3, 4)}, slot(0, 2), true},
		"a slot by its ID above a number":  {[]*ClaimProcessLease{slot(0, 1)}, claim("n/slot-3", 5000, "3"), true},
		"beside a slot that is held by ID": {[]*ClaimProcessLease{slot(3, 0)}, slot(0, 2), false},
		"after a repeat with more slots":   {[]*ClaimProcessLease{slot(0, 1), slot(0, 4)}, slot(1, 4), true},
		"a repeat at the bound":            {[]*ClaimProcessLease{slot(0, 2), slot(1, 2)}, slot(1, 2), false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSemaphoreRig(t)
			for _, holder := range test.holders {
				want(t, holder.ProcessID+" is busy", r.must(holder).Busy, false)
			}
			for _, replica := range []*rig{r.replica(), r} {
				want(t, "busy", replica.must(test.next).Busy, test.busy)
			}
			r.passLeaseTime(5000)
			want(t, "busy after the leases have expired", r.must(test.next).Busy, false)
		})
	}
}

func TestClaim_ChecksTheBoundOfAReclaimedSlot(t *testing.T) {
	r := newSemaphoreRig(t)
	dead := acquiring("n/slot-0", 4, "dead")
	dead.Owner = neighbour("dead", 1)
	observed := r.must(dead).Lease
	r.must(acquiring("n/slot-1", 4, "1"))
	r.must(acquiring("n/slot-2", 4, "2"))
	repeat := acquiring("n/slot-0", 2, "heir")
	repeat.Owner = neighbour("heir", 2)
	reclaim := &ReclaimProcessLease{ProcessID: "n/slot-0", Owner: repeat.Owner, TTLMs: 5000, LeaseToken: "heir", Observed: *observed, Verdict: registry.VerdictDead}
	want(t, "the reclaim is busy", r.must(reclaim).Busy, false)
	want(t, "busy beside two holders", r.must(repeat).Busy, true)
	r.must(release("n/slot-2", "2"))
	want(t, "busy beside one holder", r.must(repeat).Busy, false)
	want(t, "a third holder is busy", r.must(acquiring("n/slot-2", 4, "2")).Busy, true)
}

func TestClaim_SupersedesTheExpiredLeasesOfItsName(t *testing.T) {
	r := newSemaphoreRig(t)
	fence := r.must(acquiring("n", 0, "a")).Lease.Fence()
	r.passLeaseTime(5000)
	r.done(r.fenced(note("n", "1", ""), fence))
	r.must(acquiring("n/slot-0", 2, "b"))
	r.refused(r.fenced(note("n", "2", ""), fence), registry.CodeFenced)
}

func TestClaim_BoundsAnExternalProcessThatIsNoLock(t *testing.T) {
	r := newRigAt(t, LockFormat)
	r.must(registering(rules.LockRegistration("n", "")))
	r.must(registering(rules.SlotRegistration("n/slot-0", "")))
	fence := r.must(claim("n", 5000, "a")).Lease.Fence()
	want(t, "a slot is busy beside its lease", r.must(acquiring("n/slot-0", 2, "b")).Busy, true)
	r.passLeaseTime(5000)
	want(t, "a slot is busy after the expiry", r.must(acquiring("n/slot-0", 2, "b")).Busy, false)
	r.done(r.fenced(note("n", "1", ""), fence))
	want(t, "a plain claim is busy", r.must(claim("n", 5000, "c")).Busy, true)
}

func TestClaim_DeniesASlotBesideALockOfAnotherKind(t *testing.T) {
	r := newRigAt(t, LockFormat)
	r.token("mail", registry.Token{Role: registry.RoleApp, Kinds: []string{"mail"}})
	r.must(registering(rules.LockRegistration("taken", "sms")))
	for _, name := range []string{"taken", "free"} {
		r.must(registering(rules.SlotRegistration(name+"/slot-0", "mail")))
	}
	r.refused(r.by("mail", acquiring("taken/slot-0", 2, "a")), registry.CodePermissionDenied)
	r.done(r.by("mail", acquiring("free/slot-0", 2, "a")))
}

func TestClaim_HasNoBoundInTheOldFormat(t *testing.T) {
	r := newRigAt(t, LockFormat-1)
	r.must(registering(rules.LockRegistration("n", "")))
	r.must(registering(rules.SlotRegistration("n/slot-0", "")))
	r.must(claim("n", 5000, "a"))
	want(t, "busy", r.must(claim("n/slot-0", 5000, "b")).Busy, false)
}
