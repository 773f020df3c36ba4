package outbox

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// world plays the cluster: it accepts a row if the row's quota has room.
type world struct {
	*backlog
	now      time.Time
	room     map[string]int
	pending  []*entry
	attempts int
}

func newWorld() *world {
	return &world{backlog: newBacklog(), now: time.Unix(1, 0), room: make(map[string]int)}
}

func shareKey(a, b *entry) bool {
	return slices.ContainsFunc(a.keys, func(key string) bool { return slices.Contains(b.keys, key) })
}

// deliver calls accepted for each row that takes effect.
func (w *world) deliver(picked []*entry, accepted func(*entry)) {
	var outcomes []outcome
	delayed := make(map[*entry]bool)
	for _, e := range picked {
		w.attempts++
		o := outcome{entry: e}
		switch quota := e.quotas[0]; {
		case slices.ContainsFunc(e.earlier, func(before *entry) bool { return delayed[before] }):
		case w.room[quota] == 0 || w.turnFor(e) != "":
			o.quota = quota
		default:
			w.room[quota]--
			o.finished = true
			accepted(e)
		}
		delayed[e] = !o.finished
		outcomes = append(outcomes, o)
	}
	w.endRound(outcomes, w.now)
}

func (w *world) arrive(entries []*entry, accepted func(*entry)) {
	var picked []*entry
	for _, e := range entries {
		w.add(e)
		if w.pick(e) {
			picked = append(picked, e)
		}
	}
	w.deliver(picked, accepted)
}

func (w *world) retry(accepted func(*entry)) {
	w.now = w.now.Add(max(0, w.idleFor(w.now, longestPause)))
	w.deliver(w.pickDelayed(w.now), accepted)
}

func TestBacklog_KeepsOrderAndDelaysNothingElse(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld()
		quota := rapid.SampledFrom([]string{"a", "b", "c"})
		keys := rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"1", "2", "3", "4", "5", "6"}), 0, 3, rapid.ID)
		waitsForKey := func(i int) bool {
			return slices.ContainsFunc(w.pending[:i], func(e *entry) bool { return shareKey(e, w.pending[i]) })
		}
		accepted := func(e *entry) {
			i := slices.Index(w.pending, e)
			if i < 0 || waitsForKey(i) {
				t.Fatalf("row %d was delivered twice, or before its turn", e.seq)
			}
			w.pending = slices.Delete(w.pending, i, i+1)
		}
		var seq int64
		t.Repeat(map[string]func(*rapid.T){
			"arrive": func(t *rapid.T) {
				var entries []*entry
				for range rapid.IntRange(1, 6).Draw(t, "rows") {
					seq++
					entries = append(entries, &entry{rowID: rowID{seq: seq}, size: rapid.SampledFrom([]int{1, batchBytes / 2}).Draw(t, "size"), keys: keys.Draw(t, "keys"), quotas: []string{quota.Draw(t, "quota")}})
				}
				w.pending = append(w.pending, entries...)
				w.arrive(entries, accepted)
			},
			"free":  func(t *rapid.T) { w.room[quota.Draw(t, "quota")] += rapid.IntRange(1, 5).Draw(t, "room") },
			"retry": func(*rapid.T) { w.retry(accepted) },
			"take over": func(*rapid.T) {
				w.backlog = newBacklog()
				for i, old := range w.pending {
					w.pending[i] = &entry{rowID: old.rowID, size: old.size, keys: old.keys, quotas: old.quotas}
					w.restore(w.pending[i])
				}
			},
			"settle": func(t *rapid.T) {
				for range 50 + 10*len(w.pending) {
					w.retry(accepted)
				}
				for i, e := range w.pending {
					if w.room[e.quotas[0]] > 0 && !waitsForKey(i) {
						t.Fatalf("row %d waits for nothing", e.seq)
					}
				}
				if int(w.count) != len(w.pending) || len(w.pending) == 0 && len(w.queues)+len(w.last) > 0 {
					t.Fatalf("%d rows are pending, and the backlog has %d, %d queues and %d keys", len(w.pending), w.count, len(w.queues), len(w.last))
				}
			},
		})
	})
}

func TestBacklog_CostIsLinear(t *testing.T) {
	const rows = 20_000
	for name, keysOf := range map[string]func(int) []string{
		"independent": func(i int) []string { return []string{fmt.Sprint(i)} },
		"one key":     func(int) []string { return []string{"serial"} },
	} {
		w := newWorld()
		var order []int64
		accepted := func(e *entry) { order = append(order, e.seq) }
		for i := range rows {
			w.arrive([]*entry{{rowID: rowID{seq: int64(i)}, keys: keysOf(i), quotas: []string{"a"}}}, accepted)
		}
		for w.count > 0 {
			w.room["a"] = max(w.room["a"], 1)
			w.retry(accepted)
			w.retry(accepted)
		}
		if len(order) != rows || !slices.IsSorted(order) || w.attempts > 10*rows {
			t.Errorf("%s: %d of %d rows took %d attempts; in order: %v", name, len(order), rows, w.attempts, slices.IsSorted(order))
		}
	}
}
