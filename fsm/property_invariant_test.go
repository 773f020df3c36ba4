package fsm_test

import (
	"context"
	"maps"
	"slices"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// liveLease is a lease as reads have shown it.
type liveLease struct {
	processID, serialKey string
	// limitKeys is nil if an update in the entry of the grant may have changed them, and for a lock.
	limitKeys []string
	// endMs is in lease time.
	endMs uint64
}

// checkInvariants checks the promises of keys and limits after an entry. It uses only reads of the
// state machine, so it also notices a mistake that the specification and the model share with it.
func (h *harness) checkInvariants(t *rapid.T, commands []fsm.Command) {
	commands = slices.DeleteFunc(slices.Clone(commands), func(c fsm.Command) bool {
		switch c.Body.(type) {
		case *fsm.Tick, *fsm.RecordLogs:
			return true
		}
		return false
	})
	if len(commands) == 0 || h.position().Format < 2 {
		return
	}
	var only fsm.Body
	if _, batch := commands[0].Body.(*fsm.Batch); len(commands) == 1 && !batch {
		only = commands[0].Body
	}
	all := collected(t, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return h.registry.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny}, page)
	})
	checkUniqueKeys(t, all)
	granted := h.observeLeases(t, all, only != nil)
	holders := map[string]string{}
	for _, lease := range h.live {
		if other, taken := holders[lease.serialKey]; taken && lease.serialKey != "" {
			t.Fatalf("%s and %s both have a live lease under the serial key %s", other, lease.processID, lease.serialKey)
		}
		holders[lease.serialKey] = lease.processID
	}
	if _, ok := only.(*fsm.ClaimNextLease); ok {
		h.checkConcurrency(t, granted)
	}
}

func collected[T any](t *rapid.T, list func(context.Context, registry.PageRequest) (registry.Page[T], error)) []T {
	items, err := registry.Collect(registry.WithLargeValues(context.Background()), list)
	if err != nil {
		t.Fatal(err)
	}
	return items
}

func checkUniqueKeys(t *rapid.T, all []registry.ProcessRecord) {
	holders := map[[2]string]string{}
	for _, r := range all {
		if r.Unique == nil || r.Unique.UntilStarted || r.Status.State != registry.StateRunning {
			continue
		}
		name := [2]string{r.Identity.Kind, r.Unique.Key}
		if other, taken := holders[name]; taken {
			t.Fatalf("%s and %s are both unfinished and have the unique key %q", other, r.ID, name)
		}
		holders[name] = r.ID
	}
}

// observeLeases updates h.live, checks the order of serial grants, and returns the limit keys of the
// new leases. alone means that the entry had a single write. Otherwise a lease may have been
// released just before its process was pruned, so the lease is forgotten.
func (h *harness) observeLeases(t *rapid.T, all []registry.ProcessRecord, alone bool) (granted []string) {
	now, known := h.position(), maps.Clone(h.live)
	maps.DeleteFunc(h.live, func(token uint64, l liveLease) bool {
		stored := slices.ContainsFunc(all, func(r registry.ProcessRecord) bool { return r.ID == l.processID })
		return l.endMs <= now.LeaseTimeMs || !h.prunedLeases[token] && (stored || !alone)
	})
	for token := range h.live {
		h.prunedLeases[token] = true
	}
	for _, r := range all {
		lease, err := h.registry.GetProcessLease(context.Background(), r.ID)
		if err != nil {
			t.Fatal(err)
		}
		if lease == nil {
			continue
		}
		l, seen := known[lease.FencingToken]
		if r.Serial != nil {
			l.serialKey = r.Serial.Key
			for _, other := range all {
				if other.Serial != nil && *other.Serial == *r.Serial && other.Status.State == registry.StateRunning && h.origin(other.ID) < h.origin(r.ID) {
					t.Fatalf("%s was leased before %s, which is ahead of it under the serial key %s", r.ID, other.ID, l.serialKey)
				}
			}
		}
		if lease.ExpiresAtMs <= now.ClockMs {
			continue
		}
		if r.Lock && now.Format >= 8 {
			l.limitKeys = nil
		} else if !seen && alone {
			l.limitKeys = append(slices.Clone(r.LimitKeys), "kind/"+r.Identity.Kind)
			granted = append(granted, l.limitKeys...)
		}
		l.processID, l.endMs = r.ID, now.LeaseTimeMs+lease.ExpiresAtMs-now.ClockMs
		h.live[lease.FencingToken] = l
	}
	return granted
}

func (h *harness) origin(id string) (origin uint64) {
	h.log.machine.Read(func(v fsm.View) { origin = v.Life(id).Origin })
	return origin
}

// checkConcurrency checks the keys under which ClaimNext has just granted leases. Other keys can be
// above their limit, after a claim by ID or a change of the limit.
func (h *harness) checkConcurrency(t *rapid.T, keys []string) {
	for _, r := range collected(t, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.LimitRecord], error) {
		return h.registry.ListLimitKeys(ctx, "", page)
	}) {
		if !slices.Contains(keys, r.Key) || r.Limit == nil || r.Limit.Running == nil {
			continue
		}
		var leases uint64
		for _, lease := range h.live {
			if slices.Contains(lease.limitKeys, r.Key) {
				leases++
			}
		}
		if leases > *r.Limit.Running {
			t.Fatalf("ClaimNext has left %d live leases under %s, whose limit is %d", leases, r.Key, *r.Limit.Running)
		}
	}
}
