package model

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// Archive is the registration of the archive, and its backlog. The model has no history IDs, so a
// cursor is a position. See spec 12.
type Archive struct {
	// ID is empty while no archive is registered. Last outlives the registration.
	ID           string
	Cursor, Last uint64
	Holder       string
	LeaseEndMs   uint64
	// Backlog has the finishes after Cursor. Clones of the state share it.
	Backlog []Finish
}

// Finish is a finished generation in the backlog.
type Finish struct {
	ProcessID      string
	Life, Revision uint64
	// Removed is the generation as it was when it was pruned or displaced.
	Removed *Process
}

// find returns the index of a generation in the backlog, or -1.
func (a *Archive) find(p *Process) int {
	return slices.IndexFunc(a.Backlog, func(f Finish) bool { return f.Life == p.Life })
}

// add appends a finished generation, if an archive is registered.
func (a *Archive) add(p *Process) {
	if a.ID != "" {
		a.Last++
		a.Backlog = append(slices.Clip(a.Backlog), Finish{ProcessID: p.Registration.ID, Life: p.Life, Revision: p.Revision})
	}
}

// retain keeps a generation that is being removed, if it is in the backlog. p may be nil.
func (a *Archive) retain(p *Process) {
	if p != nil && a.find(p) >= 0 {
		a.Backlog = slices.Clone(a.Backlog)
		a.Backlog[a.find(p)].Removed = p.clone()
	}
}

// has reports whether a finished generation is archived. See spec 12.3.
func (a *Archive) has(p *Process) bool { return a.ID != "" && a.find(p) < 0 }

// RegisterArchive models spec 12.1.
type RegisterArchive struct{ ID string }

func (op RegisterArchive) step(s *State) Answer {
	a := &s.Archive
	if a.ID == "" {
		*a = Archive{ID: op.ID, Cursor: a.Last + 1, Last: a.Last + 1}
	}
	if a.ID != op.ID {
		return Answer{Code: registry.CodeAlreadyExists}
	}
	var finished []*Process
	for _, current := range s.Processes {
		for _, p := range []*Process{current, current.Earlier} {
			if p != nil && (p.State != registry.StateRunning || p.ContinuedAtMs != 0) && a.find(p) < 0 {
				finished = append(finished, p)
			}
		}
	}
	slices.SortFunc(finished, func(p, q *Process) int {
		return cmp.Or(cmp.Compare(p.archived().EndedAtMs, q.archived().EndedAtMs), cmp.Compare(p.Life, q.Life))
	})
	for _, p := range finished {
		a.add(p)
	}
	return Answer{}
}

// AdvanceArchive models spec 12.3, without the retention that follows it.
type AdvanceArchive struct {
	ID, Holder    string
	TTLMs, Stored uint64
	// OtherHistory means that the cursor has another history ID than the finish at its position.
	OtherHistory bool
}

func (op AdvanceArchive) step(s *State) Answer {
	a := &s.Archive
	switch {
	case a.ID != op.ID:
		return Answer{Code: registry.CodeNotFound}
	case a.Holder != op.Holder && s.LeaseTimeMs < a.LeaseEndMs:
		return Answer{Code: registry.CodeBusy}
	case op.Stored > a.Cursor && (op.Stored > a.Last || op.OtherHistory):
		return Answer{Code: registry.CodeInvalidArgument}
	case op.Stored > a.Cursor:
		a.Backlog, a.Cursor = a.Backlog[op.Stored-a.Cursor:], op.Stored
	}
	a.Holder, a.LeaseEndMs = op.Holder, s.LeaseTimeMs+op.TTLMs
	if op.TTLMs == 0 {
		a.Holder = ""
	}
	return Answer{}
}

// DropArchive models spec 12.4.
type DropArchive struct{ ID string }

func (op DropArchive) step(s *State) Answer {
	if s.Archive.ID == op.ID {
		s.Archive = Archive{Last: s.Archive.Last}
	}
	return Answer{}
}

// archived returns the record in a finish. See spec 12.2 and 15.1.
func (p *Process) archived() *registry.ProcessRecord {
	record := p.recordAnswer().Record
	record.EventTypes = nil
	if p.ContinuedAtMs != 0 {
		output := &registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`{"continued_as_new":true}`)}
		record.Status, record.EndedAtMs = registry.ProcessStatus{State: registry.StateCompleted, AwaitOutput: output}, p.ContinuedAtMs
	}
	return record
}

// ReadBacklog models spec 12.2 from the archive's cursor. Its cursors have no history ID.
func (s *State) ReadBacklog() (finishes []registry.Finish) {
	for i, f := range s.Archive.Backlog {
		p := cmp.Or(f.Removed, s.generation(f.ProcessID, f.Life))
		finish := registry.Finish{Cursor: registry.ArchiveCursor{Position: s.Archive.Cursor + 1 + uint64(i)}, Revision: f.Revision, Record: p.archived(), AsNew: p.ContinuedAtMs != 0}
		for _, e := range p.Events {
			if !slices.Contains([]string{"process.completed", "process.failed", "process.cancelled", "process.abandoned"}, e.EventType) {
				finish.Events = append(finish.Events, e.ProcessEvent)
			}
		}
		finishes = append(finishes, finish)
	}
	return finishes
}
