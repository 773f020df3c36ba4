package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

func newLimitRig(t testing.TB) *rig {
	r := newRig(t)
	r.must(&RaiseFormat{Format: NewestFormat})
	return r
}

// limitOf is for each key of a prefix if the key ends with a slash.
func limitOf(key string, limit registry.Limit) *SetLimit {
	return &SetLimit{Target: registry.LimitTarget{Key: key, Each: strings.HasSuffix(key, "/")}, Limit: &limit}
}

func running(most uint64) registry.Limit { return registry.Limit{Running: &most} }

func (r *rig) submit(kind, ids string, keys ...string) {
	for id := range strings.FieldsSeq(ids) {
		job := work(id, kind, registry.Rerunnable)
		job.Registration.LimitKeys = keys
		r.must(job)
	}
}

// claimFor leases for a minute, under the token "t".
func claimFor(count int, kinds ...string) *ClaimNextLease {
	return &ClaimNextLease{Owner: owner("w", "1"), TTLMs: 60_000, Kinds: kinds, LeaseTokens: slices.Repeat([]string{"t"}, count)}
}

func (r *rig) granted(count int, kinds ...string) string {
	var ids []string
	for _, claim := range r.must(claimFor(count, kinds...)).Claims {
		ids = append(ids, claim.Process.id)
	}
	return strings.Join(ids, " ")
}

// replica is restored from a snapshot of the present state.
func (r *rig) replica() *rig {
	var file bytes.Buffer
	other := r.with(r.TB, NewMachine())
	if err := r.m.Snapshot().Write(&file); err != nil {
		r.Fatal(err)
	}
	if err := other.m.Restore(&file); err != nil {
		r.Fatal(err)
	}
	return other
}

// fillCustomers gives each job the key of a customer, and then a key that all share.
func (r *rig) fillCustomers(jobs, customers int) {
	r.fill(jobs, func(i int, p *process) { p.keys = &[]string{fmt.Sprint("customer/", i%customers), "api"} })
}

func TestKeysTakeTurnsForEachKind(t *testing.T) {
	r := newLimitRig(t)
	r.must(limitOf("c/", registry.Limit{}))
	r.submit("video", "b1 b2 b3 b4", "c/b")
	r.submit("video", "a1 a2", "c/a", "c/b")
	r.submit("email", "mail", "c/a")
	want(t, "first", r.granted(1, "video"), "b1")
	want(t, "another kind", r.granted(1, "email"), "mail")
	want(t, "turns within one claim", r.granted(9, "video"), "a1 b2 a2 b3 b4")
}

func TestARefusedBatchLeavesTheTurn(t *testing.T) {
	r := newLimitRig(t)
	r.must(limitOf("c/", registry.Limit{}))
	r.submit("k", "a", "c/a")
	r.submit("k", "b", "c/b")
	r.must(release(r.granted(1), "t"))
	r.refused(r.do(batchOf(Command{Body: completion("a", success("1"))}, Command{Body: completion("unknown", success("1"))})), registry.CodeBatchRefused)
	want(t, "grants", r.granted(2), "b a")
}

func TestAPrunedLeaseKeepsItsSlotUntilItsEnd(t *testing.T) {
	r := newLimitRig(t)
	r.submit("k", "a b", "api")
	r.must(claim("a", 1500, "t"))
	r.must(completion("a", success("1")))
	want(t, "pruned", r.must(&PruneTerminalProcesses{CutoffMs: never}).Pruned.Processes, 1)
	r.must(limitOf("api", running(1)))
	recovered := r.replica()
	r = r.replica()
	r.tick(1499)
	want(t, "before the end", r.granted(1), "")
	want(t, "woken", fmt.Sprint(r.tick(1).Ready), "[k]")
	want(t, "at the end", r.granted(1), "b")

	recovered.m.Begin(Beginning{ClusterID: "c2", Member: Member{NodeID: "n1"}, First: 1000, ClockMs: r.stamp})
	recovered.takeover(2)
	recovered.liftHold()
	want(t, "in a recovered cluster, which has no leases", recovered.granted(1), "b")
}

// Covers G17.
func TestNoWindowHasMoreStartsThanTheRate(t *testing.T) {
	const starts, perMs = 70, 4000
	r := newLimitRig(t)
	r.fillCustomers(300, 1)
	r.must(limitOf("api", registry.Limit{Starts: starts, PerMs: perMs}))
	var times []uint64
	for len(times) < 3*starts {
		r.pass(37)
		if r.granted(1) != "" {
			times = append(times, r.stamp)
		}
	}
	for i, ms := range times[starts:] {
		if apart := ms - times[i]; apart < perMs || apart > perMs*105/100 {
			t.Fatalf("start %d came %d ms after start %d", i+starts, apart, i)
		}
	}
	r.granted(100)
	r.pass(3_600_000)
	r.takeover(2)
	want(t, "after an hour without a leader", r.granted(100), "")
	r.must(limitOf("api", registry.Limit{Starts: starts, PerMs: 2 * perMs}))
	r.tick(2000)
	want(t, "under a stricter rate", r.granted(100), "")
}

func TestAWindowKeepsLeaseTimeMoving(t *testing.T) {
	r := newLimitRig(t)
	r.must(limitOf("api", registry.Limit{Starts: 1, PerMs: 60_000}))
	r.submit("k", "a", "api")
	r.must(release(r.granted(1), "t"))
	v := View{state: r.m.state}
	want(t, "needs time", fmt.Sprint(v.NeedsTime()), "true 60000")
	want(t, "needs the clock only", v.NeedsClockOnly(), false)
}

func TestRoomWakesOneClaimOfEachKindAndEachClaimTheNext(t *testing.T) {
	r := newLimitRig(t)
	woken := func(body Body) string { return fmt.Sprint(r.entry(r.term, r.term, Command{Body: body}).Ready) }
	r.must(limitOf("api", running(0)))
	r.submit("x", "x1 x2 x3", "api")
	r.submit("y", "y1", "api")
	want(t, "by a greater limit", woken(limitOf("api", running(2))), "[x y]")
	want(t, "by a claim that leaves room", woken(claimFor(1, "x")), "[x]")
	want(t, "by a claim that leaves none", woken(claimFor(1, "x")), "[]")
	want(t, "by an end under a live lease", woken(completion("x1", success("1"))), "[]")
	want(t, "by a release", woken(release("x1", "t")), "[x y]")
}

func TestAPrefixOverManyLinesTakesSeveralEntries(t *testing.T) {
	slowtest.Mark(t)
	const customers = 2*maxReviewed + 1
	r := newLimitRig(t)
	r.fillCustomers(customers, customers)
	api, _ := r.m.state.lines.keys.Get("api")
	want(t, "branches of the key that all lines share", len(api.branches), 1)
	r.must(limitOf("customer/999", running(1)))
	r.must(limitOf("customer/", running(0)))
	want(t, "needs time", fmt.Sprint(View{state: r.m.state}.NeedsTime()), "true 0")
	for _, r := range []*rig{r.replica(), r} {
		want(t, "during the review", r.granted(9), "")
		want(t, "woken at its end", fmt.Sprint(r.tick(0).Ready), "[external]")
		r.must(limitOf("customer/", running(0)))
		want(t, "after the same limit again", r.granted(9), rowID(999))
	}
}

func TestTheNumberOfLimitsIsBounded(t *testing.T) {
	r := newLimitRig(t)
	for i := range registry.MaxLimits {
		r.done(limitOf(rowID(i), running(1)).apply(r.m.state, Command{}))
	}
	r.refused(r.do(limitOf("one more", running(1))), registry.CodeTooLarge)
	r.must(limitOf(rowID(0), running(2)))
}

// BenchmarkLimits claims a job and gives it back, beside jobs that a full key holds back, or under
// that key, which then closes and opens each time.
// applyAlone applies a command without the checks of a test, for a benchmark.
func (r *rig) applyAlone(body Body) Result {
	data, _ := EncodeEntry(Entry{Term: r.term, StampMs: r.stamp, Commands: []Command{{Body: body}}})
	result, err := r.m.Apply(r.index+1, r.term, data)
	r.index++
	if err != nil {
		r.Fatal(err)
	}
	return result.Results[0]
}

func BenchmarkLimits(b *testing.B) {
	for _, c := range []struct {
		where           string
		jobs, customers int
	}{
		{"beside", 0, 0}, {"beside", 100_000, 1}, {"beside", 100_000, 100_000},
		{"under", 10, 1}, {"under", 1_000_000, 1}, {"under", 1_000_000, 100_000},
	} {
		b.Run(fmt.Sprintf("%s/jobs=%d/customers=%d", c.where, c.jobs, c.customers), func(b *testing.B) {
			r := newLimitRig(b)
			if c.where == "beside" {
				r.submit("external", "a b")
			}
			if c.jobs > 0 {
				r.must(limitOf("customer/", running(3)))
				r.must(limitOf("api", running(uint64(one(c.where == "under")))))
			}
			r.fillCustomers(c.jobs, c.customers)
			for b.Loop() {
				r.applyAlone(release(r.applyAlone(claimFor(1, "external")).Claims[0].Process.id, "t"))
			}
		})
	}
}
