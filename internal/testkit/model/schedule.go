package model

import (
	"cmp"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// Schedule models spec A30.
type Schedule struct {
	registry.ScheduleRecord
	// Changed identifies the schedule change that wrote this record.
	Changed uint64
}

// ChangeSchedule atomically stores a record and registers jobs. The implementation chooses the time
// and the record.
type ChangeSchedule struct {
	// Record is the new record. Without a spec it is deleted.
	Record registry.ScheduleRecord
	// Seen is Changed of the record that the implementation has seen, 0 if there was none.
	Seen uint64
	// Jobs are due at AtMs at the latest.
	Jobs []registry.ProcessRegistration
	AtMs uint64
}

// Outdated reports whether the implementation must decide again.
func (s *State) Outdated(op ChangeSchedule) bool {
	return s.Schedules[keyOf(op.Record)].Changed != op.Seen || len(op.Jobs) > 0 && op.AtMs > s.ClockMs ||
		slices.ContainsFunc(op.Jobs, func(job registry.ProcessRegistration) bool {
			p := s.Processes[job.ID]
			return p != nil && p.Registration.Identity.Kind != op.Record.Kind
		})
}

func (op ChangeSchedule) step(s *State) Answer {
	var a Answer
	for _, job := range op.Jobs {
		if p := s.Processes[job.ID]; p != nil {
			a = p.recordAnswer()
		} else {
			a = register{Registration: job, Scheduled: true}.step(s)
		}
	}
	s.ScheduleChanges++
	s.Schedules[keyOf(op.Record)] = Schedule{op.Record, s.ScheduleChanges}
	if op.Record.Spec.Jobs == nil {
		delete(s.Schedules, keyOf(op.Record))
	}
	return a
}

func keyOf(r registry.ScheduleRecord) registry.ScheduleKey {
	return registry.ScheduleKey{Name: r.Name, Kind: r.Kind}
}

// ListSchedules models spec A30.
type ListSchedules struct{}

func (ListSchedules) step(s *State) (a Answer) {
	for _, key := range slices.SortedFunc(maps.Keys(s.Schedules), func(a, b registry.ScheduleKey) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
	}) {
		record := s.Schedules[key].ScheduleRecord
		if record.Last != nil {
			last := *record.Last
			if p := s.Processes[last.ProcessID]; p != nil {
				last.State = p.State
			}
			record.Last = &last
		}
		a.Schedules = append(a.Schedules, record)
	}
	return a
}
