package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// isolatedClaim returns the jobs of the kind "mail" that a worker gets, with leases of a second.
func (r *rig) isolatedClaim(worker string) (ids string, claims []Claim) {
	claim := claimFor(9, "mail")
	claim.Owner, claim.TTLMs, claim.IsolateCrashes = owner(worker, fmt.Sprint(r.stamp)), 1000, true
	claim.Start = true
	claims = r.must(claim).Claims
	var all []string
	for _, claim := range claims {
		all = append(all, claim.Process.id)
	}
	return strings.Join(all, " "), claims
}

func (r *rig) wantClaimed(worker, ids string) []Claim {
	r.Helper()
	got, claims := r.isolatedClaim(worker)
	want(r, "the jobs of "+worker, got, ids)
	return claims
}

// crashTwice lets the leases of the jobs expire twice.
func crashTwice(t *testing.T, ids ...string) *rig {
	r := newLimitRig(t)
	for _, id := range ids {
		r.submit("mail", id)
	}
	for range 2 {
		r.wantClaimed("crashed", strings.Join(ids, " "))
		r.tick(1000)
	}
	return r
}

func TestCrashIsolationGivesAWorkerOneSuspect(t *testing.T) {
	r := crashTwice(t, "a", "b", "c", "d")
	r.submit("mail", "fresh")
	a := r.wantClaimed("w1", "a fresh")[0]
	r.wantClaimed("w1", "")
	r.replica().wantClaimed("w1", "")
	r.wantClaimed("w2", "b")

	result := r.entry(r.term, r.term, Command{Body: &ReleaseForRetry{ProcessID: "a", LeaseToken: a.Lease.LeaseToken, NotBefore: registry.Moment{AfterMs: 1}}})
	want(t, "the end of a suspect's lease wakes a claim", slices.Contains(result.Ready, "mail"), true)
	r.tick(1)
	r.wantClaimed("w1", "a c") // a job that can afford another loss is no longer a suspect
}

func TestCrashIsolation_ProtectsTheLastAttemptOfAJobThatWaits(t *testing.T) {
	waitTwice := func(attempts uint64) *rig {
		r := crashTwice(t, "a")
		r.must(&UpdateProcess{ProcessID: "a", Policy: &registry.ProcessPolicy{MaxFailures: attempts}})
		soon := registry.Moment{AfterMs: 1}
		r.must(&Park{ProcessID: "a", LeaseToken: r.wantClaimed("w", "a")[0].Lease.LeaseToken, Parking: registry.Parking{Until: soon}})
		r.tick(1)
		r.must(&ReleaseForRetry{ProcessID: "a", LeaseToken: r.wantClaimed("w", "a")[0].Lease.LeaseToken, NotBefore: soon})
		r.tick(1)
		return r
	}
	isSuspect := func(r *rig) bool {
		p, _ := r.m.state.processes.Get("a")
		return p.suspect()
	}
	want(t, "a suspect with one attempt left", isSuspect(waitTwice(3)), true)

	r := waitTwice(4)
	want(t, "a suspect with two attempts left", isSuspect(r), false)
	r.wantClaimed("crashed", "a")
	r.tick(1000)
	want(t, "a suspect after one more loss", isSuspect(r), true)
}

func TestCrashIsolationIsOptional(t *testing.T) {
	r := crashTwice(t, "a", "b")
	want(t, "claims", len(r.must(claimFor(9, "mail")).Claims), 2)
}

func TestCrashIsolationCountsDeadHoldersAcrossASweep(t *testing.T) {
	r := newLimitRig(t)
	r.submit("mail", "a")
	r.submit("mail", "b")
	for range 2 {
		claim := claimFor(9, "mail")
		claim.Owner, claim.IsolateCrashes = neighbour("crashed", 1), true
		for _, held := range r.must(claim).Claims {
			id := held.Process.id
			r.must(&ReclaimProcessLease{ProcessID: id, Owner: neighbour("sweep", 2), TTLMs: 1000, LeaseToken: "s", Observed: *held.Lease, Verdict: registry.VerdictDead})
			r.must(release(id, "s"))
		}
	}
	r.wantClaimed("w", "a")
}

// keepRenewing renews a lease every second for this long.
func (r *rig) keepRenewing(lease *registry.ProcessLease, ms uint64) {
	for range ms / 1000 {
		r.must(renewal(*lease, 2000))
		r.tick(1000)
	}
	r.must(renewal(*lease, 2000))
}

func TestCrashIsolationEndsForASuspectThatKeepsRunning(t *testing.T) {
	slowtest.Mark(t)
	for ranMs, probationMs := range map[uint64]uint64{0: minProbationMs, 100_000: 206_000, maxProbationMs: maxProbationMs} {
		r := newLimitRig(t)
		r.submit("mail", "long")
		r.submit("mail", "other")
		r.wantClaimed("crashed", "long other")
		r.tick(1000)
		claims := r.wantClaimed("crashed", "long other")
		r.must(renewal(*claims[1].Lease, ranMs+3000))
		r.keepRenewing(claims[0].Lease, ranMs)
		r.tick(3000)

		lease := r.wantClaimed("w", "long")[0].Lease
		r.keepRenewing(lease, probationMs)
		r.wantClaimed("w", "")
		r.keepRenewing(lease, 1000)
		r.wantClaimed("w", "other")
		r.tick(2000)
		r.wantClaimed("next", "long") // both are suspects again
	}
}

func TestCrashIsolationEndsForASuspectWithAnUnfinishedChild(t *testing.T) {
	r := crashTwice(t, "parent", "other")
	lease := r.wantClaimed("w", "parent")[0].Lease
	r.must(renewal(*lease, 1000))
	r.wantClaimed("w", "")
	r.must(child("child", "parent"))
	r.must(renewal(*lease, 1000))
	r.wantClaimed("w", "other")
}

func TestCrashIsolationSparesAJobThatAnOperatorReleases(t *testing.T) {
	r := crashTwice(t, "a", "b", "c")
	r.must(&UpdateProcess{ProcessID: "c", NotBefore: new(registry.Moment)})
	r.wantClaimed("w", "a c")
}

func TestCrashIsolationSurvivesOnlyOneShutdown(t *testing.T) {
	r := crashTwice(t, "a", "b")
	for range 2 {
		r.must(release("a", r.wantClaimed("stopping", "a")[0].Lease.LeaseToken))
	}
	r.wantClaimed("w", "a b")
}

func TestCrashIsolationCountsTheLossesOfACleanupAnew(t *testing.T) {
	r := crashTwice(t, "a", "b")
	r.must(&UpdateProcess{ProcessID: "b", Policy: &registry.ProcessPolicy{CleanupMs: 60_000}})
	r.must(cancellation("b", false))
	for range 2 {
		r.wantClaimed("crashed", "a b")
		r.tick(1000)
	}
	r.wantClaimed("w", "a")
}

func TestCrashIsolation_TellsAHangFromACrash(t *testing.T) {
	for name, test := range map[string]struct {
		alive   bool
		claimed string
	}{
		"hang":  {true, "a b"},
		"crash": {false, "a"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newLimitRig(t)
			for _, id := range []string{"a", "b"} {
				r.submit("mail", id)
				r.must(&UpdateProcess{ProcessID: id, Policy: &registry.ProcessPolicy{AttemptMs: 500}})
			}
			for range 2 {
				claims := r.wantClaimed("w", "a b")
				for _, claim := range claims {
					r.must(renewal(*claim.Lease, 2000))
				}
				r.tick(1000)
				for _, claim := range claims {
					if test.alive && r.do(renewal(*claim.Lease, 2000)).Refusal == nil {
						t.Fatal("the lease was renewed after the timeout")
					}
				}
				r.tick(1000)
			}
			r.wantClaimed("w", test.claimed)
		})
	}
}
