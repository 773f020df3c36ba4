package fsm

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func (r *rig) search(query registry.ProcessQuery, page registry.PageRequest) registry.SearchResult {
	search, err := NewSearch(query, page, 0, func(string) bool { return true })
	if err != nil {
		r.Fatal(err)
	}
	for !search.Done {
		r.m.Read(search.Next)
	}
	return search.Result
}

// TestASearchInPartsAgreesWithASort has exactly two parts, so the last call finds nothing.
func TestASearchInPartsAgreesWithASort(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	random, r := rand.New(rand.NewPCG(seed, 0)), newRig(t)
	var sorted []*process
	r.fill(2*registry.MaxPageExamined, func(_ int, p *process) {
		p.setRuns(registry.ProcessRuns{Attempts: random.Uint64N(50)})
		sorted = append(sorted, p)
	})
	slices.SortFunc(sorted, func(a, b *process) int {
		return cmp.Or(cmp.Compare(b.ran.Attempts, a.ran.Attempts), cmp.Compare(b.id, a.id))
	})
	for page := (registry.PageRequest{Size: 1000}); len(sorted) > 0; {
		result := r.search(registry.ProcessQuery{Order: registry.OrderAttempts}, page)
		want(t, "total", result.Total, 2*registry.MaxPageExamined)
		for _, record := range result.Records {
			if record.ID != sorted[0].id {
				t.Fatalf("%s came in the place of %s", record.ID, sorted[0].id)
			}
			sorted = sorted[1:]
		}
		if page.Token = result.NextPageToken; (page.Token == "") != (len(sorted) == 0) {
			t.Fatalf("the token is %q with %d processes left", page.Token, len(sorted))
		}
	}
}

// BenchmarkSearchAMillion has processes that lie in memory in another order than that of their ids,
// and of which nine in ten have ended.
func BenchmarkSearchAMillion(b *testing.B) {
	const count = 1_000_000
	r, order := newRig(b), rand.Perm(count)
	r.fill(count, func(i int, p *process) {
		p.id, p.details = rowID(order[i]), &details{labels: []registry.Label{{Key: "customer", Value: rowID(i % 100)}}}
		p.firstStarted = &registry.ProcessStarted{StartedAtMs: uint64(i)}
		p.setRuns(registry.ProcessRuns{Attempts: uint64(i % 7)})
		if i%10 != 0 {
			end := &event{}
			end.OccurredAtMs, end.Semantics.Terminal = uint64(i+order[i]), &registry.EventTerminal{State: registry.StateCompleted}
			p.end(end)
		}
	})
	all := registry.ProcessListFilter{Status: registry.StatusAny}
	for _, c := range []struct {
		name  string
		query registry.ProcessQuery
	}{
		{"newest", registry.ProcessQuery{Filter: all}},
		{"duration", registry.ProcessQuery{Filter: all, Order: registry.OrderDuration}},
		{"needs a look", registry.ProcessQuery{NeedsLook: true}},
		{"label", registry.ProcessQuery{Filter: registry.ProcessListFilter{Status: registry.StatusAny, Labels: []registry.Label{{Key: "customer", Value: rowID(7)}}}}},
		{"code", registry.ProcessQuery{Filter: registry.ProcessListFilter{Status: registry.StatusAny, Code: "down"}}},
		{"time", registry.ProcessQuery{Filter: registry.ProcessListFilter{Status: registry.StatusAny, RegisteredUntilMs: 1 << 60}}},
	} {
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				r.search(c.query, registry.PageRequest{Size: 100})
			}
		})
	}
}

func TestASearchOutlivesTheKeysOfAProcessThatItHasFound(t *testing.T) {
	r := newRig(t)
	r.fill(1, nil)
	s := r.m.state
	found, _ := s.processes.Get(rowID(0))
	(&SetLimit{Target: registry.LimitTarget{Key: "other"}, Limit: &registry.Limit{Running: new(uint64(1))}}).apply(s, Command{})
	s.remove(found)
	if keys := s.heldBackBy(found); keys != nil || !found.isDue() || s.lines.limits.Len() == 0 {
		t.Errorf("held back by %v", keys)
	}
}
