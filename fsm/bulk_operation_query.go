package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Bulk returns a copy of a bulk operation's row.
func (v View) Bulk(id uint64) (Bulk, error) {
	if b := v.state.bulks.get(id); b != nil {
		return b.Bulk, nil
	}
	return Bulk{}, unknownBulk(id)
}

// RunningBulks returns the IDs of the bulk operations that the leader must advance.
func (v View) RunningBulks() (ids []uint64) {
	for _, b := range v.state.bulks.rows {
		if b.State == registry.BulkRunning {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// Record returns the public form of the row.
func (b *Bulk) Record() registry.BulkRecord {
	return registry.BulkRecord{
		ID: b.ID, Action: b.Spec.Action, Description: rules.DescribeBulk(b.Spec), By: b.By, Reason: b.Spec.Reason, BeganAtMs: b.BeganAtMs,
		State: b.State, Halted: b.Halted, EndedAtMs: b.EndedAtMs, Selecting: !b.Cursor.Listed && !b.State.Ended(),
		Selected: b.Selected, Done: b.Done, Refused: b.Refused, Children: b.Children,
	}
}

// ListBulks returns a page of bulk operations, newest first. See spec A15.
func (v View) ListBulks(request registry.PageRequest) (registry.Page[registry.BulkRecord], error) {
	pager, err := newPager[registry.BulkRecord](request, listBulks)
	if err != nil {
		return pager.page, err
	}
	before := never
	if request.Token != "" {
		if before, err = strconv.ParseUint(pager.after, 10, 64); err != nil {
			return pager.page, errForeignToken()
		}
	}
	for _, b := range slices.Backward(v.state.bulks.rows) {
		if b.ID >= before {
			continue
		}
		if record := b.Record(); !pager.more(strconv.FormatUint(b.ID, 10)) || !pager.add(record, bulkBytes+len(record.Description)) {
			break
		}
	}
	return pager.page, nil
}

// ListBulkRefusals returns a page of the processes that a bulk operation skipped, ordered by ID.
// See spec A15.
func (v View) ListBulkRefusals(id uint64, request registry.PageRequest) (registry.Page[registry.BulkRefusal], error) {
	pager, err := newPager[registry.BulkRefusal](request, listBulkRefusals)
	b := v.state.bulks.get(id)
	if err != nil || b == nil {
		return pager.page, cmp.Or[error](err, unknownBulk(id))
	}
	b.refused.Ascend(pager.after, func(id string, item BulkItem) bool {
		refusal := registry.BulkRefusal{ProcessID: id, Reason: item.Refusal, OtherID: item.OtherID}
		return id == pager.after || pager.more(id) && pager.add(refusal, bulkItemBytes+len(id)+len(item.OtherID))
	})
	return pager.page, nil
}

// Pending returns up to most processes after the given ID that a bulk operation has yet to change.
func (v View) Pending(bulk uint64, after string, most int) (items []BulkItem) {
	if b := v.state.bulks.get(bulk); b != nil {
		b.pending.Ascend(after+"\x00", func(_ string, item BulkItem) bool {
			items = append(items, item)
			return len(items) < most
		})
	}
	return items
}

// PendingInOrder returns up to most of the pending processes with a serial key, by rank.
func (v View) PendingInOrder(bulk uint64, serialKey string, most int) (items []BulkItem) {
	if b := v.state.bulks.get(bulk); b != nil {
		b.pendingSerial.Ascend(keyHolder{keyName: serialName(serialKey)}, func(next keyHolder) bool {
			if next.key != serialKey {
				return false
			}
			item, _ := b.pending.Get(next.id)
			items = append(items, item)
			return len(items) < most
		})
	}
	return items
}

// IsPending reports whether a bulk operation has yet to change a process.
func (v View) IsPending(bulk uint64, processID string) (pending bool) {
	if b := v.state.bulks.get(bulk); b != nil {
		_, pending = b.pending.Get(processID)
	}
	return pending
}

// HasPendingChild reports whether a bulk operation has yet to change a child of parentID.
func (v View) HasPendingChild(bulk uint64, parentID string) bool {
	b := v.state.bulks.get(bulk)
	return b != nil && b.pendingChildren[parentID] > 0
}

// parentOf returns the ID of the process that caused p, or "". Only an older process counts, which
// rules out cycles.
func (s *state) parentOf(p *process) string {
	if cause := p.provenance.CausedBy; cause != nil {
		if parent, ok := s.processes.Get(cause.ProcessID); ok && parent.firstLife() < p.firstLife() {
			return parent.id
		}
	}
	return ""
}

// Select scans a bounded number of processes after the cursor of a bulk operation. It returns those
// that match, and the next cursor.
func (v View) Select(b *Bulk, most int) (items []BulkItem, next BulkCursor) {
	filter := b.Spec.Filter
	if b.Spec.Action.Continues() { // a canceled process is continued only if the filter asks for that
		filter.Status = cmp.Or(filter.Status, registry.StatusFailed)
	}
	next.Listed = true
	m, examined := newMatcher(filter, b.BeganAtMs), 0
	v.state.processes.Ascend(max(b.Cursor.After+"\x00", filter.IDPrefix), func(id string, p *process) bool {
		if !strings.HasPrefix(id, filter.IDPrefix) {
			return false
		}
		if b.isFor(p) && m.matches(v.state, p) {
			item := BulkItem{ProcessID: id, Life: p.life, OtherID: v.state.parentOf(p)}
			if item.SerialKey = p.serialKey(); item.SerialKey != "" && b.Spec.Action.Continues() {
				item.Rank = p.firstLife()
			} else if item.SerialKey != "" {
				item.Rank = never - p.origin()
			}
			items = append(items, item)
		}
		examined++
		if examined == registry.MaxPageExamined || len(items) == most {
			next = BulkCursor{After: id}
		}
		return next.Listed
	})
	return items, next
}

// Recovered reports whether a pending process was selected for being stuck, for its failure code or for
// its handler version, and is still running without that problem.
func (v View) Recovered(b *Bulk, item BulkItem) bool {
	p, ok := v.state.processes.Get(item.ProcessID)
	problem := registry.ProcessListFilter{Stuck: b.Spec.Filter.Stuck, Code: b.Spec.Filter.Code, HandlerVersion: b.Spec.Filter.HandlerVersion}
	return ok && p.succeeds(item.Life) && !p.ended() && !newMatcher(problem, 0).matches(v.state, p)
}

// isFor reports whether the action applies to a process. It never does to a lock, or to a generation
// that began or finished after the bulk operation started.
func (b *Bulk) isFor(p *process) bool {
	switch {
	case p.lock, p.origin() > b.Revision:
		return false
	case b.Spec.Action.Continues():
		return p.ended() && !p.succeeded() && (p.revision <= b.Revision || p.terminal.OccurredAtMs < b.BeganAtMs)
	case b.Spec.Action == registry.BulkRelease:
		return !p.ended() && p.waits()
	}
	return !p.ended()
}
