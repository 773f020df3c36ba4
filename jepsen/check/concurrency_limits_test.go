//go:build slow

package check

import (
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// limitHistory has two customers with one slot each, and a write every 10 ms.
func limitHistory() *history.History {
	ann, bob := []string{history.Customers + "ann"}, []string{history.Customers + "bob"}
	return historyOfWrites([]history.LimitWrite{
		0: {Change: &history.LimitChange{Target: prefixOf(ann[0]), Running: new(uint64(1))}},
		1: {Add: []history.KeyedJob{{ID: "a1", Keys: ann}, {ID: "a2", Keys: ann}, {ID: "b1", Keys: bob}, {ID: "b2", Keys: bob}}},
		2: limitClaim(1, history.Grant{Job: "a1", Token: 1}),
		3: {Release: &history.Release{Grant: history.Grant{Job: "a1", Token: 1}, Done: true}},
		4: limitClaim(1, history.Grant{Job: "b1", Token: 2}),
		5: {Change: &history.LimitChange{Target: registry.LimitTarget{Key: ann[0]}, Paused: new(true)}},
		6: limitClaim(1),
		7: {Change: &history.LimitChange{Target: registry.LimitTarget{Key: ann[0]}, Paused: new(false)}},
		8: limitClaim(2, history.Grant{Job: "a2", Token: 3}),
	})
}

func limitClaim(wanted int, grants ...history.Grant) history.LimitWrite {
	return history.LimitWrite{Claim: &history.Claim{Wanted: wanted, TTLMs: 100, Grants: grants}}
}

// historyOfWrites orders the writes 10 ms apart.
func historyOfWrites(writes []history.LimitWrite) *history.History {
	h := &history.History{Work: history.Work{Lives: []history.Life{{}}, LimitWrites: writes}}
	var revision uint64
	for i := range h.LimitWrites {
		w := &h.LimitWrites[i]
		if makesRevision(*w) {
			revision++
		}
		w.Revision, w.LeaseTimeMs, w.InvokeNs, w.ReturnNs = revision, uint64(10*i), int64(i)*1e7, int64(i)*1e7+1
	}
	return h
}

func expectOnly(t *testing.T, violations []Violation, want Sentence) {
	t.Helper()
	if want == "" && len(violations) > 0 || want != "" && (len(violations) != 1 || violations[0].Sentence != want) {
		t.Errorf("found %v, want %q", violations, want)
	}
}

func TestALimitThatDidNotHoldIsFound(t *testing.T) {
	type writes = []history.LimitWrite
	also := func(w writes, job string) {
		w[8].Claim.Grants = append(w[8].Claim.Grants, history.Grant{Job: job, Token: 4})
	}
	for _, test := range []struct {
		name  string
		spoil func(w writes)
		want  Sentence
	}{
		{"nothing is wrong", func(writes) {}, ""},
		{"answers came in another order", slices.Reverse[writes], ""},
		{"a full key got a further lease", func(w writes) { also(w, "b2") }, LimitsHold},
		{"a paused key got a lease", func(w writes) { *w[7].Change.Paused = true }, LimitsHold},
		{"a key stayed closed after its pause", func(w writes) { w[8].Claim.Grants = nil }, RoomIsUsed},
		{"a lease is in its last millisecond", func(w writes) { w[8].LeaseTimeMs = 139 }, ""},
		{"a lease that ran out kept its slot", func(w writes) { w[8].LeaseTimeMs = 140 }, RoomIsUsed},
		{"a customer had two turns in a row", func(w writes) { w[4].Claim.Grants[0].Job, w[5].Unknown = "a2", "lost" }, TurnsAreTaken},
		{"a job with a lease was handed out", func(w writes) { also(w, "b1") }, OneHolder},
		{"a completed job was handed out", func(w writes) { also(w, "a1") }, OnlyWhatRuns},
		{"a write of unknown outcome ended the pause", func(w writes) { w[7].Unknown = "lost" }, ""},
		{"a claim overtook a change in one entry", func(w writes) { w[6].LeaseTimeMs, w[6].InvokeNs = w[7].LeaseTimeMs, w[7].ReturnNs }, ""},
		{"the machine stood still", func(w writes) { w[8].ReturnNs = 60 * second }, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := limitHistory()
			test.spoil(h.LimitWrites)
			violations, _, _ := checkLimits(newView(h, Options{}))
			expectOnly(t, violations, test.want)
		})
	}
}

func TestARateThatDidNotHoldIsFound(t *testing.T) {
	const window = history.RateWindowMs
	// Two starts fill the window, at 20 and 30 ms of lease time, which are in one bucket.
	for _, test := range []struct {
		name    string
		atMs    uint64
		granted bool
		want    Sentence
	}{
		{"a job waits for the window", 40, false, ""},
		{"a third job starts at once", 40, true, RatesHold},
		{"a third job starts in the last millisecond", window + 19, true, RatesHold},
		{"a job waits for the last start of the bucket", window + 29, false, ""},
		{"a job starts after the window", window + 30, true, ""},
		{"a job waits after the window", window + 30, false, RoomIsUsed},
	} {
		t.Run(test.name, func(t *testing.T) {
			keys := []string{"k"}
			h := historyOfWrites([]history.LimitWrite{
				{Change: &history.LimitChange{Target: registry.LimitTarget{Key: "k"}, Running: new(uint64(9)), Starts: 2}},
				{Add: []history.KeyedJob{{ID: "a", Keys: keys}, {ID: "b", Keys: keys}, {ID: "c", Keys: keys}}},
				limitClaim(1, history.Grant{Job: "a", Token: 1}),
				limitClaim(1, history.Grant{Job: "b", Token: 2}),
				limitClaim(1, history.Grant{Job: "c", Token: 3}),
			})
			for _, w := range h.LimitWrites[2:] {
				w.Claim.TTLMs = 2 * window
			}
			last := &h.LimitWrites[4]
			last.LeaseTimeMs = test.atMs
			if !test.granted {
				last.Claim.Grants = nil
			}
			violations, _, _ := checkLimits(newView(h, Options{}))
			expectOnly(t, violations, test.want)
		})
	}
}

func TestOnlyAReservationExcusesADeviation(t *testing.T) {
	type writes = []history.LimitWrite
	limit := func(key string, running uint64) history.LimitWrite {
		return history.LimitWrite{Change: &history.LimitChange{Target: registry.LimitTarget{Key: key}, Running: &running}}
	}
	pause := func(key string, paused bool) history.LimitWrite {
		return history.LimitWrite{Change: &history.LimitChange{Target: registry.LimitTarget{Key: key}, Paused: &paused}}
	}
	claim := func(job string) history.LimitWrite {
		w := limitClaim(1, history.Grant{Job: job, Token: 1})
		w.Claim.TTLMs = 1000
		return w
	}
	done := func(job string) history.LimitWrite {
		return history.LimitWrite{Release: &history.Release{Grant: history.Grant{Job: job}, Done: true}}
	}
	// Each job has the keys in its name. The job pq is overtaken under q, and in starving also under p.
	var add history.LimitWrite
	for _, id := range []string{"x1", "p1", "pq1", "q1", "p2", "q2", "y1"} {
		add.Add = append(add.Add, history.KeyedJob{ID: id, Keys: strings.Split(id[:len(id)-1], "")})
	}
	waiting := writes{limit("p", 1), limit("q", 1), pause("x", true), pause("y", true), add, claim("p1"), claim("q1")}
	starving := slices.Concat(waiting, writes{done("p1"), claim("p2")})
	for _, test := range []struct {
		name        string
		first, then writes
		want        Sentence
	}{
		{"the last slot is held", starving, writes{done("q1"), limitClaim(1)}, ""},
		{"a job under the held key is passed over", starving, writes{done("q1"), pause("y", false), claim("y1")}, ""},
		{"the reserved job goes first", starving, writes{done("q1"), done("p2"), pause("x", false), claim("pq1")}, ""},
		{"the starving job was not found yet", starving, writes{done("q1"), claim("q2")}, ""},
		{"a slot is held for a job overtaken under one key", waiting, writes{done("q1"), limitClaim(1)}, RoomIsUsed},
		{"a job goes first that was overtaken under one key", waiting, writes{done("q1"), done("p1"), pause("x", false), claim("pq1")}, TurnsAreTaken},
		{"two slots are held", starving, writes{done("q1"), limit("q", 2), limitClaim(1)}, RoomIsUsed},
		{"another key is held", starving, writes{pause("y", false), limitClaim(1)}, RoomIsUsed},
		{"a slot is held for a paused job", starving, writes{done("q1"), pause("p", true), limitClaim(1)}, RoomIsUsed},
		{"the reserved job is left waiting", starving, writes{done("q1"), done("p2"), limitClaim(1)}, RoomIsUsed},
		{"the reserved job exceeds a limit", starving, writes{done("q1"), claim("pq1")}, LimitsHold},
	} {
		t.Run(test.name, func(t *testing.T) {
			violations, _, _ := checkLimits(newView(historyOfWrites(slices.Concat(test.first, test.then)), Options{}))
			expectOnly(t, violations, test.want)
		})
	}
}

func TestAClaimThatHangsBesideOtherWritesIsFound(t *testing.T) {
	h := limitHistory()
	h.LimitWrites[8].ReturnNs = 11 * second
	for at := int64(0); at < 11*second; at += second / 10 {
		h.Ops = append(h.Ops, &history.Op{Call: model.AppendEvent{}, InvokeNs: at, ReturnNs: at + 1, Outcome: history.OK, Info: registry.AnswerInfo{Term: 1}})
	}
	violations, _, _ := checkLimits(newView(h, Options{}))
	expectOnly(t, violations, RoomIsUsed)
}

func TestARunWithoutAFullKeyIsNoTestOfLimits(t *testing.T) {
	h := limitHistory()
	if _, _, undecided := checkLimits(newView(h, Options{Complete: true})); undecided != "" {
		t.Errorf("with a full key: %s", undecided)
	}
	h.LimitWrites = h.LimitWrites[:5]
	_, checked, undecided := checkLimits(newView(h, Options{Complete: true}))
	if !strings.HasPrefix(checked, "nothing") || undecided == "" {
		t.Errorf("without a full key: checked %q, undecided %q", checked, undecided)
	}
}
