package fsm

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file holds the concurrency limits, rate limits and pauses that operators have set.
// concurrency_limit_usage.go tracks the usage of each key, and subqueue.go finds the next process with capacity.
// See spec A31 and ADR 0028.

// limitRow has a limit, a pause, or both. A change makes no revision.
type limitRow struct {
	Target  registry.LimitTarget `codec:"1"`
	Limit   *registry.Limit      `codec:"2,omitempty"`
	SetBy   registry.Author      `codec:"3,omitempty"`
	SetAtMs uint64               `codec:"4,omitempty"`
	Paused  *registry.Pause      `codec:"5,omitempty"`
	// PauseEndMs is the lease time at which a pause that a step has set ends.
	PauseEndMs uint64 `codec:"6,omitempty,format=4"`
}

// before puts exact keys before prefixes.
func (r limitRow) before(other limitRow) bool {
	if r.Target.Each != other.Target.Each {
		return other.Target.Each
	}
	return r.Target.Key < other.Target.Key
}

// stops reports whether the row lets nothing start until an operator changes it, or a step's pause ends.
func (r *limitRow) stops() bool {
	return r.Paused != nil || r.Limit != nil && r.Limit.Running != nil && *r.Limit.Running == 0
}

// IsStopped reports whether one of a registration's limit keys is paused or has a concurrency of 0.
func (v View) IsStopped(r *registry.ProcessRegistration) bool {
	return slices.ContainsFunc(keysOf(r.Identity.Kind, r.LimitKeys), func(key string) bool {
		row, _ := v.state.lines.inForce(key)
		return row.stops()
	})
}

// limitTables has all stored rows that decide a grant, beside the processes.
type limitTables struct {
	limits  tree[limitRow]
	windows orderedMap[string, window]
	turns   tree[turnRow]
	// prunedLeases are in the order of their ends.
	prunedLeases tree[prunedLease]
	// cursor is the first sub-queue not yet reviewed since a prefix last changed, or nil.
	cursor     *lineID
	histories  orderedMap[string, grantHistory]
	starvation starvationRow
}

func newLimitTables() limitTables {
	return limitTables{
		limits: newTree(limitRow.before), windows: newOrderedMap[string, window](), turns: newTree(turnRow.before), prunedLeases: newTree(prunedLease.before),
		histories: newOrderedMap[string, grantHistory](),
	}
}

func (t *limitTables) freeze() limitTables {
	return limitTables{
		limits: copyTree(t.limits), windows: copyMap(t.windows), turns: copyTree(t.turns), prunedLeases: copyTree(t.prunedLeases), cursor: t.cursor,
		histories: copyMap(t.histories), starvation: t.starvation,
	}
}

// row returns an empty row for a target that has none.
func (t *limitTables) row(target registry.LimitTarget) limitRow {
	row, _ := t.limits.Get(limitRow{Target: target})
	row.Target = target
	return row
}

// inForce returns the effective limit and pause of a key: its own, or else those of the longest
// prefix. Each cap is inherited separately, so that a client that does not know it cannot hide it.
// takesTurns is true if any prefix has a limit, so the key is served round-robin.
func (t *limitTables) inForce(key string) (row limitRow, takesTurns bool) {
	return t.inherit(t.row(registry.LimitTarget{Key: key}), key)
}

// inherit completes a row with those of the prefixes of key.
func (t *limitTables) inherit(row limitRow, key string) (_ limitRow, takesTurns bool) {
	// The last row up to rest is the longest prefix of rest, or else no prefix is longer than the
	// beginning that the two have in common.
	for rest := key; rest != ""; {
		var last limitRow
		concrete(t.limits).Descend(limitRow{Target: registry.LimitTarget{Key: rest, Each: true}}, func(r limitRow) bool { last = r; return false })
		prefix := last.Target.Key
		if !last.Target.Each || prefix == "" {
			break
		}
		if !strings.HasPrefix(rest, prefix) {
			rest = commonPrefix(rest, prefix)
			continue
		}
		if row.Limit == nil {
			row.Limit, row.SetBy, row.SetAtMs = last.Limit, last.SetBy, last.SetAtMs
		} else {
			row.Limit = withCapsOf(row.Limit, last.Limit)
		}
		if row.Paused == nil {
			row.Paused = last.Paused
		}
		takesTurns = takesTurns || last.Limit != nil
		rest = prefix[:len(prefix)-1]
	}
	return row, takesTurns
}

func commonPrefix(a, b string) string {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return a[:n]
}

// SetLimit replaces the limit of a target, except for the caps that it lacks. A nil limit removes it.
type SetLimit struct {
	Target registry.LimitTarget `codec:"1"`
	Limit  *registry.Limit      `codec:"2,omitempty"`
	By     registry.Author      `codec:"3,omitempty"`
	// These are the fields of [registry.Limit] that are not stored.
	KeepRunning    bool `codec:"4,omitempty,format=4"`
	KeepRate       bool `codec:"5,omitempty,format=4"`
	KeepOtherUnits bool `codec:"6,omitempty,format=4"`
}

// PauseLimit replaces the pause of a target. The state machine sets its time. A nil Pause resumes.
type PauseLimit struct {
	Target registry.LimitTarget `codec:"1"`
	Pause  *registry.Pause      `codec:"2,omitempty"`
}

func (*SetLimit) Kind() Kind   { return KindSetLimit }
func (*PauseLimit) Kind() Kind { return KindPauseLimit }

func (c *SetLimit) apply(s *state, _ Command) Result {
	row := s.lines.row(c.Target)
	stored := row.Limit
	row.Limit, row.SetBy, row.SetAtMs = nil, c.By, 0
	if c.Limit != nil {
		limit := c.withKept(s.lines.limitOf(c.Target))
		if count := uint64(len(unitRates(limit))); count > registry.MaxUnits {
			return Result{Refusal: overLimit(registry.CodeTooLarge, registry.MaxUnits, count, registry.Fields{Field: "limit.unit_rates"})}
		}
		row.Limit, row.SetAtMs = withCapsOf(limit, stored), s.ClockMs
	}
	return s.putLimit(row)
}

// withKept completes the command's limit with the parts that it keeps of the one in force.
func (c *SetLimit) withKept(inForce *registry.Limit) *registry.Limit {
	limit := *c.Limit
	if c.KeepRunning {
		limit.Running = inForce.Running
	}
	if c.KeepRate {
		limit.Starts, limit.PerMs = inForce.Starts, inForce.PerMs
	}
	if c.KeepOtherUnits && limit.UnitRates != nil {
		limit.UnitRates = &registry.UnitRates{Rates: mergeRates(limit.UnitRates.Rates, unitRates(inForce))}
	}
	return &limit
}

// mergeRates prefers a changed rate to the old one of its unit, and drops it if its amount is 0.
func mergeRates(changed, old []registry.UnitRate) (merged []registry.UnitRate) {
	all := slices.Concat(changed, old)
	slices.SortStableFunc(all, func(a, b registry.UnitRate) int { return strings.Compare(a.Unit, b.Unit) })
	for _, rate := range slices.CompactFunc(all, func(a, b registry.UnitRate) bool { return a.Unit == b.Unit }) {
		if rate.Amount > 0 {
			merged = append(merged, rate)
		}
	}
	return merged
}

// limitOf returns the limit that applies to a key, or to the keys of a prefix. It is never nil.
func (t *limitTables) limitOf(target registry.LimitTarget) *registry.Limit {
	row, _ := t.inherit(t.row(target), target.Key)
	return cmp.Or(row.Limit, new(registry.Limit))
}

// apply keeps the start time of an operator's pause, and replaces its author and reason.
func (c *PauseLimit) apply(s *state, _ Command) Result {
	row := s.lines.row(c.Target)
	sinceMs := s.ClockMs
	if row.Paused != nil && row.PauseEndMs == 0 {
		sinceMs = row.Paused.AtMs
	}
	row.Paused, row.PauseEndMs = nil, 0
	if c.Pause != nil {
		row.Paused = &registry.Pause{By: c.Pause.By, AtMs: sinceMs, Reason: c.Pause.Reason}
	}
	return s.putLimit(row)
}

func (s *state) putLimit(row limitRow) Result {
	l := s.lines
	old, found := l.limits.Get(row)
	switch count := uint64(l.limits.Len()) + 1; {
	case row.Limit == nil && row.Paused == nil:
		l.limits.Delete(row)
	case !found && count > registry.MaxLimits:
		return Result{Refusal: overLimit(registry.CodeTooLarge, registry.MaxLimits, count, registry.Fields{Field: "limits"})}
	default:
		l.limits.Set(row)
	}
	move(l.pauseEnds, old.pauseEnd(), row.pauseEnd())
	switch {
	case !row.Target.Each:
		l.refreshNamed(row.Target.Key)
	// An application that keeps setting the same limits must not block claims.
	case (old.Paused == nil) != (row.Paused == nil) || !reflect.DeepEqual(old.Limit, row.Limit):
		l.permits.openAll(queueOfKey, row.Target.Key)
		l.permits.openAll(queueOfBorrowers, row.Target.Key)
		l.cursor = new(lineID)
		l.reviewSome()
	}
	return Result{}
}

// ListLimits reads one page of the limits and pauses. Spec A15.
func (v View) ListLimits(request registry.PageRequest) (registry.Page[registry.LimitRecord], error) {
	pager, err := newPager[registry.LimitRecord](request, listLimits)
	if err != nil {
		return pager.page, err
	}
	const exact, each = "=", "*"
	var after limitRow
	if pager.after != "" {
		after.Target = registry.LimitTarget{Key: pager.after[1:], Each: pager.after[:1] == each}
	}
	v.state.lines.limits.Ascend(after, func(row limitRow) bool {
		cursor := exact + row.Target.Key
		if row.Target.Each {
			cursor = each + row.Target.Key
		}
		return cursor == pager.after || pager.more(cursor) && pager.add(v.state.lines.record(row), row.size())
	})
	return pager.page, nil
}

// ListLimitKeys reads one page of the keys in use that begin with a prefix. Spec A15.
func (v View) ListLimitKeys(prefix string, request registry.PageRequest) (registry.Page[registry.LimitRecord], error) {
	pager, err := newPager[registry.LimitRecord](request, listLimitKeys)
	if err != nil {
		return pager.page, err
	}
	l := v.state.lines
	l.keys.Ascend(max(pager.after, prefix), func(name string, _ *limitKey) bool {
		row, _ := l.inForce(name)
		return name == pager.after || strings.HasPrefix(name, prefix) && pager.more(name) && pager.add(l.record(row), row.size())
	})
	return pager.page, nil
}

// size is about how many bytes the record of a row takes on the wire.
func (r *limitRow) size() int {
	size := 64 + len(r.Target.Key) + len(r.SetBy.Name)
	if r.Limit != nil && r.Limit.PausableBy != nil {
		size += namesSize(r.Limit.PausableBy.Kinds, 4)
	}
	size += 2 * amountBytes * len(unitRates(r.Limit))
	if r.Paused != nil {
		size += len(r.Paused.By.Name) + len(r.Paused.Reason)
	}
	return size
}

// record adds the counts of an exact key to its row.
func (l *lines) record(row limitRow) registry.LimitRecord {
	r := registry.LimitRecord{Key: row.Target.Key, Each: row.Target.Each, Limit: row.Limit, SetBy: row.SetBy, SetAtMs: row.SetAtMs, Paused: row.Paused}
	if r.Each {
		return r
	}
	inForce, _ := l.inForce(r.Key)
	if inForce.Limit != nil {
		r.Starts = l.counted(r.Key, inForce.Limit.PerMs)
	}
	key, ok := l.keys.Get(r.Key)
	r.Steps = l.stepsUnder(r.Key, key, inForce.Limit)
	if ok {
		below := key.throttled()
		r.Running, r.HeldBack, r.OldestHeldBackMs = uint64(key.leases), uint64(below.due), below.oldestDueMs
		r.Unfinished, r.Bytes = uint64(key.processes), uint64(key.bytes)
	}
	if held := l.reservationUnder(r.Key); held != nil {
		r.ReservedFor = held.ProcessID
	}
	return r
}
