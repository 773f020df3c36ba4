package fsm

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// recovered returns the first leader of a cluster that was recovered from this one. It starts an hour later.
func (r *rig) recovered() *rig {
	next := r.replica()
	next.m.Begin(Beginning{ClusterID: "new", Member: Member{"n9", "i9"}, First: r.position().Fencing + 1<<40, ClockMs: r.stamp, LeaseToken: "secret"})
	next = next.replica()
	next.index = 1
	next.pass(3_600_000)
	next.takeover(2)
	return next
}

// wantGrantAfter checks to the millisecond when a claim stops being busy. The node restarts meanwhile.
func (r *rig) wantGrantAfter(body Body, ms uint64) {
	r.Helper()
	want(r, "busy at first", r.must(body).Busy, true)
	r.passLeaseTime(ms / 2)
	r = r.replica()
	r.pass(3_600_000)
	r.takeover(r.term + 1)
	r.passLeaseTime(ms - ms/2 - 1)
	want(r, "busy just before the end", r.must(body).Busy, true)
	r.m.Read(func(v View) {
		_, dueMs := v.NeedsTime()
		want(r, "the leader's next tick", dueMs, 1)
		want(r, "the leader may skip ticks", v.NeedsClockOnly(), false)
	})
	r.tick(1)
	want(r, "busy at the end", r.must(body).Busy, false)
}

func TestRecovery_DelaysEveryLock(t *testing.T) {
	for name, body := range map[string]Body{
		"AcquireLock":          acquiring("n", 0, "a"),
		"a slot":               acquiring("n/slot-1", 4, "a"),
		"a slot by its ID":     claim("n/slot-1", 5000, "a"),
		"a plain claim":        claim("unmarked", 5000, "a"),
		"a reclaim":            &ReclaimProcessLease{ProcessID: "n", Owner: owner("w", "a"), TTLMs: 5000, LeaseToken: "a"},
		"AcquireLock of a job": acquiring("job", 0, "a"),
	} {
		t.Run(name, func(t *testing.T) {
			r := newSemaphoreRig(t).recovered()
			r.must(registering(rules.LockRegistration("unmarked", "")))
			r.submit("mail", "job released")
			want(t, "a plain claim of a job is busy", r.must(claim("released", 60_000, "b")).Busy, false)
			r.wantGrantAfter(body, lockDelayMs)
		})
	}
}

func TestRecovery_ShowsTheDelayAsAHolder(t *testing.T) {
	r := newSemaphoreRig(t).recovered()
	r.passLeaseTime(10_000)
	busy := r.must(claim("n", 5000, "a")).Lease
	want(t, "the holder", busy.Owner.OwnerID, "holdfast recover")
	want(t, "the expiry", busy.ExpiresAtMs, r.stamp+20_000)
}

func TestRecovery_KeepsAHeldLockForItsTTL(t *testing.T) {
	lock := acquiring("n", 0, "next")
	for name, test := range map[string]struct {
		held   *ClaimProcessLease
		next   Body
		waitMs uint64
	}{
		"a lock":                    {acquiring("n", 0, "a"), lock, 120_000},
		"for the old holder too":    {acquiring("n", 0, "a"), claim("n", 5000, "a"), 120_000},
		"a lock beside a held slot": {acquiring("n/slot-3", 4, "a"), lock, 120_000},
		"a slot above the bound":    {acquiring("n/slot-0", 1, "a"), acquiring("n/slot-1", 4, "next"), 120_000},
		"a slot within the bound":   {acquiring("n/slot-0", 2, "a"), acquiring("n/slot-1", 2, "next"), lockDelayMs},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSemaphoreRig(t)
			r.must(renewal(*r.must(test.held).Lease, 120_000))
			r.passLeaseTime(100_000)
			r.recovered().wantGrantAfter(test.next, test.waitMs)
			r.recovered().recovered().wantGrantAfter(test.next, test.waitMs)
		})
	}
}

func TestRecovery_EstimatesTheTTLOfAnOlderFormat(t *testing.T) {
	for renewals, waitMs := range []uint64{120_000, 160_000, 160_000} {
		r := newRigAt(t, OldestServedFormat)
		r.must(registering(rules.LockRegistration("n", "")))
		held := *r.must(claim("n", 120_000, "a")).Lease
		r.passLeaseTime(40_000)
		for range renewals {
			r.must(renewal(held, 120_000))
			r.passLeaseTime(40_000)
		}
		r = r.recovered()
		want(t, "the format", r.position().Format, NewestFormat)
		r.wantGrantAfter(claim("n", 5000, "b"), waitMs)
	}
}

func TestRecovery_KeepsTheLeaseOfAFinishedLock(t *testing.T) {
	r := newRigAt(t, OldestServedFormat)
	r.must(registering(rules.LockRegistration("n", "")))
	r.must(registering(rules.SlotRegistration("n/slot-0", "")))
	r.must(claim("n", 120_000, "a"))
	r.must(completion("n", success("1")))
	r.recovered().wantGrantAfter(acquiring("n/slot-0", 2, "b"), 120_000)
}

func TestRecovery_CountsNoFailedAttempt(t *testing.T) {
	r := newRigAt(t, NewestFormat)
	r.submit("mail", "job")
	r.must(renewal(*r.must(acquiring("job", 0, "a")).Lease, 60_000))
	r = r.recovered()
	r.liftHold()
	r.passLeaseTime(59_999)
	want(t, "grants during the TTL", r.granted(1), "")
	r.tick(1)
	want(t, "the last failure", r.m.Process("job").Runs.LastFailure, nil)
	want(t, "grants after the TTL", r.granted(1), "job")
}

func TestRecovery_ARecoveredLeaseServesNoClient(t *testing.T) {
	r := newSemaphoreRig(t)
	held := claim("n", 120_000, "a")
	held.Owner.Liveness = registry.LeaseOwnerLiveness{Kind: registry.LivenessLocalProcess, HostID: "h", BootID: "b", PID: 1, ProcessStart: "s"}
	old := *r.must(held).Lease
	r = r.recovered()
	r.passLeaseTime(lockDelayMs)

	want(t, "a renewal", r.do(renewal(old, 5000)).Refusal.Code, registry.CodeLeaseExpired)
	r.m.Read(func(v View) {
		status, _ := v.CheckFence("n", old.FencingToken)
		want(t, "the old fence passes", status.Current, false)
	})
	r.must(release("n", old.LeaseToken))
	recovered := *r.lease("n")
	reclaim := &ReclaimProcessLease{ProcessID: "n", Owner: held.Owner, TTLMs: 5000, LeaseToken: "b", Observed: recovered, Verdict: registry.VerdictDead}
	want(t, "a reclaim is busy", r.must(reclaim).Busy, true)

	r.must(release("n", recovered.LeaseToken))
	want(t, "busy after an operator's release", r.must(claim("n", 5000, "b")).Busy, false)
}
