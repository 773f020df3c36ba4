package check

import (
	"hash/maphash"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// world is a candidate state: one possible outcome of the history up to a revision.
type world struct {
	state *model.State
	// used has the sorted indexes of the unknown operations that took effect.
	used []int
	// vague has, by process, the values that are uncertain because unknown operations wrote them.
	vague map[string]vague
	// lastUnknown is the unknown operation that created the last revision, if no known operation
	// has followed it.
	lastUnknown *history.Op
}

// vague bounds the values that an unknown operation may have written to a row. The model's row
// holds one possible value, which is corrected when a response shows another.
type vague struct {
	// changed bounds the record's revision and updated_at, and created bounds its generation and
	// created_at.
	changed, created span
	// endLo and endHi bound the lease's expiry in lease time, if leaseVague is set.
	leaseVague   bool
	endLo, endHi uint64
	// delayLo and delayHi bound the end of the retry delay, if delayVague is set.
	delayVague       bool
	delayLo, delayHi uint64
	// fencingVague means that the fencing token is uncertain, because other unknown operations may
	// have acquired leases too.
	fencingVague bool
}

// when is a position in the history.
type when struct{ revision, clockMs, leaseTimeMs uint64 }

// span is a closed interval of positions. The zero value is empty.
type span struct{ from, to when }

func (s span) holds(revision, clockMs uint64) bool {
	return revision != 0 && revision >= s.from.revision && revision <= s.to.revision && clockMs >= s.from.clockMs && clockMs <= s.to.clockMs
}

// unlessExact returns the span, or the zero value if it has only one position.
func (s span) unlessExact() span {
	if s.from.revision == s.to.revision && s.from.clockMs == s.to.clockMs {
		return span{}
	}
	return s
}

// at sets the world's clocks. Only operations advance its revision.
func (w *world) at(info when) {
	w.state.ClockMs, w.state.LeaseTimeMs = info.clockMs, info.leaseTimeMs
}

// fork returns a copy of the world in which the given rows may be modified. All other rows are
// shared with the original.
func (w *world) fork(ids ...string) *world {
	return &world{used: w.used, vague: w.vague, state: w.state.Fork(ids...)}
}

// forkAt returns a copy with the given clocks, to which call may be applied.
func (w *world) forkAt(at when, call model.Op) *world {
	state := *w.state
	moved := &world{used: w.used, vague: w.vague, state: &state}
	moved.at(at)
	return moved.fork(touches(moved.state, call)...)
}

// touches returns the processes whose rows a call may change.
func touches(s *model.State, call model.Op) (ids []string) {
	if id, one := processOf(call); one {
		return []string{id}
	}
	switch op := call.(type) {
	case model.DeleteSessionProcessState:
		for id, p := range s.Processes {
			if target := p.Registration.WakeTarget; target != nil && target.SessionID == op.SessionID {
				ids = append(ids, id)
			}
		}
	case model.ClaimNext:
		ready := s.ReadyFor(op)
		for _, p := range ready[:min(op.Limit, len(ready))] {
			ids = append(ids, p.Registration.ID)
		}
	}
	return ids // a transfer changes only grants, and a prune removes whole rows
}

// setVague replaces a row's uncertain values. It copies the map, which worlds share.
func (w *world) setVague(id string, v vague) {
	w.vague = maps.Clone(w.vague)
	if w.vague == nil {
		w.vague = make(map[string]vague)
	}
	v.changed, v.created = v.changed.unlessExact(), v.created.unlessExact()
	w.vague[id] = v
	if v.changed == (span{}) && v.created == (span{}) && !v.leaseVague && !v.delayVague && !v.fencingVague {
		delete(w.vague, id)
	}
}

// correct replaces uncertain values with those in a response.
func (w *world) correct(o *history.Op) {
	if len(w.vague) == 0 {
		return
	}
	if o.Answer.Record != nil && !readAgain(o) {
		w.correctRecord(o.Answer.Record)
	}
	for i := range o.Answer.Records {
		w.correctRecord(&o.Answer.Records[i])
	}
	for i := range o.Answer.Entries {
		w.correctRecord(&o.Answer.Entries[i].Record)
	}
	for i := range o.Answer.Claims {
		if r := &o.Answer.Claims[i].Record; r.Revision <= o.Info.Revision {
			w.correctRecord(r)
		}
	}
	if l := o.Answer.Lease; l != nil {
		w.correctLease(l, o.Info)
	}
	if status := o.Answer.Fence; status != nil {
		w.correctFence(o.Call.(model.CheckFence).ProcessID, status, o.Info)
	}
	if id, _ := processOf(o.Call); o.Answer.Code == registry.CodeFenced && o.Answer.Fields.FencingToken != nil {
		if v := w.vague[id]; v.fencingVague {
			w.row(id).Lease.Fencing = *o.Answer.Fields.FencingToken
			v.fencingVague = false
			w.setVague(id, v)
		}
	}
}

// forgetPruned drops the uncertain values of rows that a call has pruned.
func (w *world) forgetPruned(call model.Op) {
	if _, prunes := call.(model.PruneTerminalProcesses); !prunes {
		return
	}
	for id := range w.vague {
		if w.state.Processes[id] == nil {
			w.setVague(id, vague{})
		}
	}
}

// leaseKnown marks a process's lease as certain.
func (w *world) leaseKnown(id string) {
	if v, ok := w.vague[id]; ok {
		v.leaseVague, v.delayVague, v.fencingVague = false, false, false
		w.setVague(id, v)
	}
}

// row returns a row that may be modified.
func (w *world) row(id string) *model.Process {
	w.state = w.state.Fork(id)
	return w.state.Processes[id]
}

// correctRecord adopts a record's revisions and timestamps from a response.
func (w *world) correctRecord(r *registry.ProcessRecord) {
	v, known := w.vague[r.ID]
	p := w.state.Processes[r.ID]
	if p == nil || !known {
		return
	}
	exact := v
	if v.changed.holds(r.Revision, r.UpdatedAtMs) {
		p = w.row(r.ID)
		p.Revision, p.UpdatedAtMs, exact.changed = r.Revision, r.UpdatedAtMs, span{}
	}
	if v.created.holds(r.Life, r.CreatedAtMs) {
		p = w.row(r.ID)
		p.Life, p.CreatedAtMs, exact.created = r.Life, r.CreatedAtMs, span{}
	}
	if exact != v {
		w.setVague(r.ID, exact)
	}
}

// correctLease adopts a lease's expiry from a response that observed the lease without changing it.
func (w *world) correctLease(l *registry.ProcessLease, info registry.AnswerInfo) {
	v, ok := w.vague[l.ProcessID]
	p := w.state.Processes[l.ProcessID]
	if !ok || p == nil || !p.Lease.Held || !p.Lease.Owner.SameIncarnation(l.Owner) {
		return
	}
	if v.fencingVague {
		p = w.row(l.ProcessID)
		p.Lease.Token, p.Lease.Fencing, p.Lease.ClaimedAtMs = l.LeaseToken, l.FencingToken, l.ClaimedAtMs
		v.fencingVague = false
	}
	if end := l.ExpiresAtMs - info.ClockMs + info.LeaseTimeMs; v.leaseVague && end >= v.endLo && end <= v.endHi {
		p = w.row(l.ProcessID)
		p.Lease.EndMs = end
		v.leaseVague = false
	}
	w.setVague(l.ProcessID, v)
}

// correctFence adopts what a CheckFence response reveals about the lease.
func (w *world) correctFence(id string, status *registry.FenceStatus, info registry.AnswerInfo) {
	v, ok := w.vague[id]
	if p := w.state.Processes[id]; !ok || p == nil || !p.Lease.Held {
		return
	}
	if v.fencingVague {
		w.row(id).Lease.Fencing = status.FencingToken
		v.fencingVague = false
	}
	if end := info.LeaseTimeMs + status.LeaseTimeLeftMs; v.leaseVague && status.Live && end >= v.endLo && end <= v.endHi {
		w.row(id).Lease.EndMs = end
		v.leaseVague = false
	}
	w.setVague(id, v)
}

// split returns worlds in which a lease is certainly live or certainly expired at a lease time. If
// both are possible, one world becomes two.
func (w *world) split(id string, leaseTimeMs uint64) []*world {
	v := w.vague[id]
	if !v.leaseVague || leaseTimeMs < v.endLo || leaseTimeMs >= v.endHi {
		return []*world{w}
	}
	ended, live := w.fork(id), w.fork(id)
	ended.state.Processes[id].Lease.EndMs = v.endLo
	live.state.Processes[id].Lease.EndMs = v.endHi
	early, late := v, v
	early.endHi, late.endLo = leaseTimeMs, leaseTimeMs+1
	ended.setVague(id, early)
	live.setVague(id, late)
	return []*world{live, ended}
}

// fingerprint is equal for worlds that differ only in which unknown operations they applied.
func (w *world) fingerprint(seed maphash.Seed, rows map[*model.Process]uint64) uint64 {
	sum := maphash.Comparable(seed, w.state.Fencing)
	for id, p := range w.state.Processes {
		h, known := rows[p]
		if !known {
			h = rowPrint(seed, id, p)
			rows[p] = h
		}
		sum ^= h
	}
	for key, descriptor := range w.state.Grants {
		sum ^= maphash.Comparable(seed, shownGrant{key, deref(descriptor.Kind), deref(descriptor.Label)})
	}
	for id, v := range w.vague {
		sum ^= maphash.Comparable(seed, struct {
			id string
			v  vague
		}{id, v})
	}
	return sum
}

// rowPrint returns the fingerprint of a row. Because there may be many events, it uses only each
// event's payload hash, replay key and timestamp.
func rowPrint(seed maphash.Seed, id string, p *model.Process) uint64 {
	row := *p
	row.Events, row.Runs = nil, registry.ProcessRuns{Attempts: p.Runs.Attempts}
	row.BeganMs, row.Lease.BeganMs = 0, 0 // no workload limits how long a run may take
	sum := maphash.String(seed, id+jsonText(&row))
	for i := range p.Events {
		e := &p.Events[i]
		sum = sum*31 + maphash.Comparable(seed, struct {
			hash [32]byte
			key  string
			atMs uint64
		}{e.PayloadHash, e.ReplayKey, e.OccurredAtMs})
	}
	return sum
}

// shownGrant is a comparable form of a handle grant.
type shownGrant struct {
	grant       model.Grant
	kind, label string
}

// deref returns *text, or "" for nil. That is unambiguous, because no workload writes empty
// strings.
func deref(text *string) string {
	if text == nil {
		return ""
	}
	return *text
}

// use records that an unknown operation took effect.
func (w *world) use(index int) {
	at, _ := slices.BinarySearch(w.used, index)
	w.used = slices.Insert(slices.Clone(w.used), at, index)
}

func (w *world) has(index int) bool {
	_, found := slices.BinarySearch(w.used, index)
	return found
}
