package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// claimNext claims up to a number of processes of any kind.
func (r *rig) claimNext(limit int) []Claim {
	r.Helper()
	tokens := make([]string, limit)
	for i := range tokens {
		tokens[i] = fmt.Sprintf("next %d %d", r.index, i)
	}
	return r.must(&ClaimNextLease{Owner: owner("w", "1"), TTLMs: 10_000, LeaseTokens: tokens}).Claims
}

func idsOf(claims []Claim) string {
	var ids []string
	for _, c := range claims {
		ids = append(ids, c.Lease.ProcessID)
	}
	return strings.Join(ids, " ")
}

// TestWhoWaitsIsToldWhenSomethingBecomesReady: those who wait for work look again
// only then.
func TestWhoWaitsIsToldWhenSomethingBecomesReady(t *testing.T) {
	r := newRig(t)
	ready := func(what string, result EntryResult, kinds ...string) {
		t.Helper()
		if !slices.Equal(result.Ready, kinds) {
			t.Errorf("%s made %q ready, want %q", what, result.Ready, kinds)
		}
	}
	do := func(body Body) EntryResult { return r.entry(r.term, r.term, Command{Body: body}) }
	ready("a registration", do(work("p", "email", registry.Rerunnable)), "email")
	ready("a claim", do(claim("p", 1000, "t")))
	ready("time that is not over", r.tick(999))
	ready("the end of the lease", r.tick(1), "email")
	ready("more time", r.tick(1))
	ready("another claim", do(claim("p", 1000, "t")))
	ready("a release", do(release("p", "t")), "email")
}

func TestClaimNextStopsWhereRecordsMakeMuchToSend(t *testing.T) {
	r := newRig(t)
	r.fill(4, func(_ int, p *process) { p.texts = []registry.JSON{make([]byte, 400<<10)} })
	want(t, "claims", len(r.claimNext(9)), 2)
	want(t, "further claims", len(r.claimNext(9)), 2)
}

// TestManyLeasesThatEndAtOnceAreReadyInSteps: no entry takes long over them, and a
// replica that comes in the middle goes on where the others are.
func TestWorkIsCountedForSoManyKinds(t *testing.T) {
	r := newRig(t)
	r.fill(5, func(i int, p *process) {
		p.change(func(r *registry.ProcessRegistration) { r.Identity.Kind = fmt.Sprint("kind-", i) })
	})
	r.m.Read(func(v View) {
		counts := v.WorkCounts(2, func(kind string) bool { return kind != "kind-1" })
		want(t, "kinds", len(counts), 2)
		want(t, "last", counts[1].Kind, "kind-2")
	})
}

func TestManyLeasesThatEndAtOnceAreReadyInSteps(t *testing.T) {
	slowtest.Mark(t)
	const leases = 20_000
	r := newRig(t)
	r.fill(leases, func(i int, p *process) {
		// The order in which they end, by id, is not that of their lives.
		p.id = rowID(i * 7919 % leases)
		r.m.state.Fencing++
		p.fencing, p.lease = r.m.state.Fencing, &lease{Owner: owner("w", "1"), Token: "t", EndMs: 1000}
	})
	var other *rig
	handedOut := 0
	// step applies an entry on both replicas, and hands out some of what is ready.
	step := func(ms uint64) (ready int) {
		r.pass(ms)
		tokens := slices.Repeat([]string{"t"}, 100)
		next := Command{Body: &ClaimNextLease{Owner: owner("w", "2"), TTLMs: 1 << 40, LeaseTokens: tokens}}
		result := r.entry(1, 1, Command{Body: &Tick{}}, next)
		if other != nil {
			other.stamp = r.stamp
			want(t, "processes handed out by the restored replica", idsOf(other.entry(1, 1, Command{Body: &Tick{}}, next).Results[1].Claims), idsOf(result.Results[1].Claims))
			want(t, "hash of the restored replica", other.hash(), r.hash())
		}
		handedOut += len(result.Results[1].Claims)
		return len(result.Ready) - one(View{state: r.m.state}.AnyReady(nil)) // the claim wakes the next one
	}
	want(t, "ready before the end", step(999), 0)
	total := 0
	for entry := 1; total < leases; entry++ {
		ready := step(1)
		total += ready
		if ready == 0 || ready > maxDueSteps {
			t.Fatalf("entry %d made %d of %d leases ready", entry, ready, leases)
		}
		r.m.Read(func(v View) {
			_, dueMs := v.NeedsTime()
			want(t, "more is overdue", dueMs == 0, total < leases)
		})
		if entry == 2 {
			other = r.with(t, restored(t, write(t, r.m.Snapshot())))
		}
	}
	want(t, "made ready in all", total, leases)
	want(t, "handed out on the way", handedOut, 500)
	want(t, "ready afterwards", step(1), 0)
}

func TestAClaimThatIsShortOfMemoryPrefetchesNothing(t *testing.T) {
	r := newLimitRig(t)
	r.must(work("a", "mail", registry.Rerunnable))
	claim := claimFor(1, "mail")
	claim.Prefetch, claim.StartedFirst = 1, true
	want(t, "prefetched processes while memory is short", len(r.must(claim).Claims), 0)
	claim.StartedFirst = false
	want(t, "prefetched processes otherwise", len(r.must(claim).Claims), 1)
}
