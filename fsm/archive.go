package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file keeps the backlog of finished processes that the archive has yet to store. Changing it
// creates no revision. See spec 12 and ADR 0041.

// archiveRow is the registration of the archive.
type archiveRow struct {
	// ID is empty while no archive is registered.
	ID          string                 `codec:"1,omitempty"`
	Description string                 `codec:"2,omitempty"`
	First       uint64                 `codec:"3,omitempty"`
	Cursor      registry.ArchiveCursor `codec:"4"`
	// Last outlives the registration, so that a cursor never stands for two finishes.
	Last       uint64 `codec:"5,omitempty"`
	Holder     string `codec:"6,omitempty"`
	LeaseEndMs uint64 `codec:"7,omitempty"`
	SeenMs     uint64 `codec:"8,omitempty"`
	Problem    string `codec:"9,omitempty"`
}

// finish is an entry of the backlog. It is immutable.
type finish struct {
	Cursor    registry.ArchiveCursor `codec:"1"`
	ProcessID string                 `codec:"2,omitempty"`
	Life      uint64                 `codec:"3,omitempty"`
	Revision  uint64                 `codec:"4,omitempty"`
	// AtMs is when it was appended.
	AtMs uint64 `codec:"5,omitempty"`
	// removed is the generation, once the table of processes no longer has it.
	removed *process
	// size is the memory of the generation when the entry was appended or restored.
	size int
}

type archive struct {
	archiveRow
	// backlog has the finishes by position, and byGeneration the same ones by generation, whose
	// number no two processes share.
	backlog, byGeneration orderedMap[uint64, *finish]
	// bytes is the memory that only the backlog uses, and sizes the sum of the entries' sizes.
	bytes, sizes int
}

func newArchive(last uint64) archive {
	return archive{archiveRow: archiveRow{Last: last}, backlog: newOrderedMap[uint64, *finish](), byGeneration: newOrderedMap[uint64, *finish]()}
}

func (a *archive) add(f *finish) {
	a.backlog.Load(f.Cursor.Position, f)
	a.byGeneration.Load(f.Life, f)
	a.bytes, a.sizes = a.bytes+f.memory(), a.sizes+f.size
}

func (a *archive) delete(f *finish) {
	a.backlog.Delete(f.Cursor.Position)
	a.byGeneration.Delete(f.Life)
	a.bytes, a.sizes = a.bytes-f.memory(), a.sizes-f.size
}

// find returns the entry of a generation, or nil. p may be nil.
func (a *archive) find(p *process) (f *finish) {
	if p != nil {
		f, _ = a.byGeneration.Get(p.life)
	}
	return f
}

// has reports whether a cursor is that of the archive or of an entry.
func (a *archive) has(cursor registry.ArchiveCursor) bool {
	f, ok := a.backlog.Get(cursor.Position)
	return cursor == a.Cursor || ok && f.Cursor == cursor
}

// stored reports whether the archive has stored a finished generation.
func (a *archive) stored(p *process) bool { return a.ID != "" && a.find(p) == nil }

// retain keeps a generation that is leaving the table of processes, unless the archive has stored
// it. p may be nil.
func (a *archive) retain(p *process) {
	if old := a.find(p); old != nil {
		f := *old
		f.removed = p.withoutEarlier()
		a.delete(old)
		a.add(&f)
	}
}

// over reports whether a generation has finished, or has continued as new.
func (p *process) over() bool { return p.ended() || p.continuedAsNew() }

func (p *process) overAtMs() uint64 {
	if p.continuedAsNew() {
		return p.stop.ContinuedAtMs
	}
	return p.endedAtMs()
}

func newFinish(p *process) *finish {
	return &finish{ProcessID: p.id, Life: p.life, Revision: p.revision, size: p.ownBytes()}
}

// appendFinish gives a new entry the next position. An archive must be registered.
func (s *state) appendFinish(f *finish) {
	a := &s.archive
	a.Last++
	f.Cursor, f.AtMs = registry.ArchiveCursor{Position: a.Last, History: s.Word}, s.ClockMs
	a.add(f)
	if s.undo.active {
		s.undo.note(func() { a.delete(f); a.Last-- })
	}
}

// generationOf returns the process that an entry refers to.
func (s *state) generationOf(f *finish) *process {
	if f.removed != nil {
		return f.removed
	}
	return s.inLife(f.ProcessID, f.Life)
}

// RegisterArchive is the command for spec 12.1.
type RegisterArchive struct {
	ID          string `codec:"1,omitempty"`
	Description string `codec:"2,omitempty"`
}

// DropArchive is the command for spec 12.4.
type DropArchive struct {
	ID string `codec:"1,omitempty"`
}

// AdvanceArchive is the command for spec 12.3.
type AdvanceArchive struct {
	Progress registry.ArchiveProgress `codec:"1"`
}

func (*RegisterArchive) Kind() Kind { return KindRegisterArchive }
func (*DropArchive) Kind() Kind     { return KindDropArchive }
func (*AdvanceArchive) Kind() Kind  { return KindAdvanceArchive }

const fieldArchive = "archive"

func refuseArchive(code registry.Code) Result {
	return refuse(code, registry.Fields{Field: fieldArchive})
}

// textOfArchive builds the message for a rejection by refuseArchive.
func (s *state) textOfArchive(code registry.Code) string {
	switch code {
	case registry.CodeAlreadyExists:
		return fmt.Sprintf("the cluster has another archive, %s: use that database, or drop the archive first", s.archive.Description)
	case registry.CodeNotFound:
		return "this archive is not registered: it was dropped, or the cluster was restored from a backup without it"
	case registry.CodeBusy:
		return fmt.Sprintf("the archive's lease is held by %s", s.archive.Holder)
	}
	return "the cursor is not in the archive's backlog: read the backlog from its start"
}

func (c *RegisterArchive) apply(s *state, _ Command) Result {
	a := &s.archive
	switch a.ID {
	case "":
		// The registration takes a position, so that its cursor differs from those of earlier archives.
		a.Last++
		a.ID, a.First, a.Cursor, a.SeenMs = c.ID, a.Last, registry.ArchiveCursor{Position: a.Last, History: s.Word}, s.ClockMs
	case c.ID:
	default:
		return refuseArchive(registry.CodeAlreadyExists)
	}
	a.Description = c.Description
	type finished struct {
		atMs, life uint64
		entry      *finish
	}
	all := make([]finished, 0, s.processes.Len()-s.running.Len())
	s.processes.Scan(func(_ string, current *process) bool {
		for _, p := range [...]*process{current.earlier(), current} {
			if p != nil && p.over() && a.find(p) == nil {
				all = append(all, finished{p.overAtMs(), p.life, newFinish(p)})
			}
		}
		return true
	})
	// In the order of time, a batch of rows goes to few partitions.
	slices.SortFunc(all, func(a, b finished) int { return cmp.Or(cmp.Compare(a.atMs, b.atMs), cmp.Compare(a.life, b.life)) })
	for _, f := range all {
		s.appendFinish(f.entry)
	}
	return Result{}
}

func (c *DropArchive) apply(s *state, _ Command) Result {
	if s.archive.ID == c.ID {
		s.archive = newArchive(s.archive.Last)
	}
	return Result{}
}

func (c *AdvanceArchive) apply(s *state, _ Command) Result {
	a, progress := &s.archive, &c.Progress
	count := progress.Stored.Position - min(progress.Stored.Position, a.Cursor.Position)
	switch {
	case a.ID == "" || a.ID != progress.ID:
		return refuseArchive(registry.CodeNotFound)
	case a.Holder != "" && a.Holder != progress.Holder && s.LeaseTimeMs < a.LeaseEndMs:
		return refuseArchive(registry.CodeBusy)
	case count > 0 && !a.has(progress.Stored):
		return refuseArchive(registry.CodeInvalidArgument)
	case count > registry.MaxArchiveAdvance:
		return Result{Refusal: overLimit(registry.CodeTooLarge, registry.MaxArchiveAdvance, count, registry.Fields{Field: "progress.stored"})}
	}
	for range count {
		_, f, _ := a.backlog.Min()
		a.delete(f)
		a.Cursor = f.Cursor
	}
	a.Holder, a.LeaseEndMs, a.SeenMs, a.Problem = "", 0, s.ClockMs, progress.Problem
	a.Description = cmp.Or(progress.Description, a.Description)
	if progress.TTLMs > 0 {
		a.Holder, a.LeaseEndMs = progress.Holder, addClamped(s.LeaseTimeMs, progress.TTLMs, 0)
	}
	return Result{}
}
