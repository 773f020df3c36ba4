package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// Archive returns the state of the archive at nowMs. Without one, only ClusterID is set.
func (v View) Archive(nowMs uint64) registry.Archive {
	a := &v.state.archive
	if a.ID == "" {
		return registry.Archive{ClusterID: v.state.ClusterID}
	}
	nowMs = max(nowMs, v.state.ClockMs)
	status := registry.Archive{
		ID: a.ID, Description: a.Description, ClusterID: v.state.ClusterID, First: a.First, Cursor: a.Cursor, Last: a.Last,
		BacklogBytes: uint64(a.sizes), Holder: a.Holder, IdleMs: nowMs - min(nowMs, a.SeenMs), Problem: a.Problem,
	}
	if _, oldest, ok := a.backlog.Min(); ok {
		status.LagMs = nowMs - min(nowMs, oldest.AtMs)
	}
	return status
}

// ReadBacklog returns a page of the backlog. See spec 12.2.
func (v View) ReadBacklog(after registry.ArchiveCursor, afterEvent, nowMs uint64) (registry.BacklogPage, error) {
	s, page := v.state, registry.BacklogPage{Archive: v.Archive(nowMs)}
	if after != (registry.ArchiveCursor{}) && !s.archive.has(after) {
		return registry.BacklogPage{}, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "after"}, "%s", s.textOfArchive(registry.CodeInvalidArgument))
	}
	// A page's first record or event is included whatever its size.
	bytes := 0
	fits := func(size int) bool {
		bytes += size
		return bytes == size || bytes <= registry.MaxPageBytes
	}
	s.archive.backlog.Ascend(after.Position+1, func(_ uint64, f *finish) bool {
		p, item := s.generationOf(f), registry.Finish{Cursor: f.Cursor, Revision: f.Revision}
		if afterEvent == 0 {
			item.Record = new(p.Record())
			item.Record.EventTypes = nil
			if p.continuedAsNew() { // released archivers take only finished records
				output := &registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`{"continued_as_new":true}`)}
				item.Record.Status = registry.ProcessStatus{State: registry.StateCompleted, AwaitOutput: output}
				item.Record.EndedAtMs, item.AsNew = p.overAtMs(), true
			}
			if !fits(recordSize(item.Record)) {
				return false
			}
		}
		for _, e := range p.events[min(afterEvent, uint64(len(p.events))):] {
			if endsProcess(e.EventType) {
				continue
			}
			// The reader resumes after the last event that it got, so it needs one.
			if item.More = !fits(v.listedSize(e)) && len(item.Events) > 0; item.More {
				break
			}
			item.Events = append(item.Events, e.ProcessEvent)
		}
		page.Finishes, afterEvent = append(page.Finishes, item), 0
		return !item.More
	})
	return page, nil
}

// maxCausedExamined bounds how long PassOverBacklog holds the lock. The periodic pass gets the rest.
const maxCausedExamined = 4 * registry.MaxArchiveAdvance

// PassOverBacklog returns a retention pass for the processes in the backlog up to a position, to be
// run once the archive has stored them. It deletes nothing by age.
func (v View) PassOverBacklog(position uint64) RetentionPass {
	s := v.state
	if !s.deletesArchived() {
		return RetentionPass{Done: true}
	}
	var roots []string
	examined := 0
	s.archive.backlog.Scan(func(at uint64, f *finish) bool {
		if at > position || at > s.archive.Cursor.Position+registry.MaxArchiveAdvance {
			return false
		}
		// A child may be the last of its tree to finish.
		if root := s.rootOf(s.inLife(f.ProcessID, f.Life)); root != nil {
			roots = append(roots, root.id)
		}
		// What it caused may have been archived earlier, and retained for its sake.
		s.trees.caused.Ascend(causeKey{causeID: f.ProcessID}, func(key causeKey) bool {
			if key.causeID != f.ProcessID || examined == maxCausedExamined {
				return false
			}
			if p, _ := s.processes.Get(key.id); p.ended() && !p.attached() && s.archive.stored(p) {
				roots = append(roots, p.id)
			}
			examined++
			return true
		})
		return true
	})
	roots = slices.Compact(roots)
	slices.Reverse(roots) // the pass starts at the end, and a cause has to precede what it retains
	return RetentionPass{backlog: newRetentionBacklog(roots), listedOnly: true}
}
