package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file holds the table of cron schedules, which stores only facts. The leader decides which
// job is created when, and whose spec applies; see package decide and spec A30.

// Schedule is the stored row of a schedule. It is immutable once stored.
type Schedule struct {
	Key registry.ScheduleKey `codec:"1"`
	// Declared is the workers' spec, DeclaredBy the owner ID of the worker that introduced it, and
	// TTLMs how long it is valid without renewal.
	Declared   *registry.ScheduleSpec `codec:"2,omitempty"`
	DeclaredBy string                 `codec:"3,omitempty"`
	TTLMs      uint64                 `codec:"4,omitempty"`
	// Texts holds the fingerprints ([TextOf]) of recently declared specs, in order of first
	// appearance.
	Texts []uint64 `codec:"5,omitempty"`
	// Dropped means that the live workers of this kind have stopped declaring the schedule.
	Dropped bool `codec:"6,omitempty"`
	// Set is an operator's spec, which overrides the workers'.
	Set    *registry.ScheduleSpec `codec:"7,omitempty"`
	SetBy  registry.Author        `codec:"8,omitempty"`
	Paused *registry.Pause        `codec:"9,omitempty"`
	// NextMs is the first run that is not settled, that is, not yet given a job or skipped. It is 0
	// if the spec has no further runs.
	NextMs uint64 `codec:"10,omitempty"`
	// Gaps lists the runs after NextMs that are already settled, in ascending order.
	Gaps    []Gap                 `codec:"11,omitempty"`
	Last    *registry.ScheduleRun `codec:"12,omitempty"`
	Problem string                `codec:"13,omitempty"`
	// Version grows with each change. No two rows of a key have the same one.
	Version uint64 `codec:"14,omitempty"`
	// DeclaredWith is the ID of the token with which Declared was declared, if there was one.
	DeclaredWith string `codec:"15,omitempty,format=3"`
	// Zones has the rules by which NextMs and Gaps were computed, for the time zones of the spec.
	Zones []ZoneRules `codec:"16,omitempty,format=3"`
	// WaitedUntilMs is when the run at NextMs stopped waiting for the previous job. It is the largest
	// uint64 while the run waits, and 0 if it never did.
	WaitedUntilMs uint64 `codec:"17,omitempty,format=4"`
}

// Gap covers the runs in (FromMs, ToMs]. They fell in a pause, or got their jobs while earlier runs
// had to wait.
type Gap struct {
	FromMs uint64 `codec:"1,omitempty"`
	ToMs   uint64 `codec:"2,omitempty"`
}

// Spec returns the effective spec, or nil if there is none.
func (r *Schedule) Spec() *registry.ScheduleSpec {
	if r.Set != nil {
		return r.Set
	}
	return r.Declared
}

// TextOf returns a fingerprint of a spec's stored form. It is the same in all versions that know
// all of the spec's fields.
func TextOf(spec *registry.ScheduleSpec) uint64 {
	sum := sha256.Sum256(appendMsgpack(nil, spec))
	return binary.BigEndian.Uint64(sum[:])
}

// schedules is the table of schedules. A change of a row makes no revision, as with tokens;
// its jobs do.
type schedules struct {
	rows  orderedMap[string, *Schedule]
	bytes int
}

func newSchedules() schedules { return schedules{rows: newOrderedMap[string, *Schedule]()} }

// scheduleID is the key of a row: names have no control characters.
func scheduleID(k registry.ScheduleKey) string { return k.Name + "\x00" + k.Kind }

func (t *schedules) put(row *Schedule) {
	old, _ := t.rows.Set(scheduleID(row.Key), row)
	t.bytes += row.memory() - old.memory()
}

func (t *schedules) remove(k registry.ScheduleKey) {
	old, _ := t.rows.Delete(scheduleID(k))
	t.bytes -= old.memory()
}

func (r *Schedule) memory() int {
	if r == nil {
		return 0
	}
	bytes := scheduleBytes + len(r.Problem)
	for _, zone := range r.Zones {
		bytes += len(zone.Name) + len(zone.TZif)
	}
	for _, spec := range []*registry.ScheduleSpec{r.Declared, r.Set} {
		for i := 0; spec != nil && i < len(spec.Jobs); i++ {
			bytes += rules.RegistrationMemory(&spec.Jobs[i].Registration)
		}
	}
	return bytes
}

// ChangeSchedule atomically replaces the row of a schedule and creates jobs.
type ChangeSchedule struct {
	// Row is the new row, with the version that the leader read, or 0 if there was no row. If the
	// stored version differs, the leader decides again. A row without a spec is deleted.
	Row Schedule `codec:"1"`
	// Jobs all have the schedule's kind. An existing process with a job's ID counts as that job if
	// it has the same kind. Otherwise the leader decides again.
	Jobs []RegisterProcess `codec:"2,omitempty"`
	// ClockMs is the time at which the leader decided. No job is made before that.
	ClockMs uint64 `codec:"3,omitempty"`
}

func (*ChangeSchedule) Kind() Kind { return KindChangeSchedule }

func (c *ChangeSchedule) apply(s *state, _ Command) (result Result) {
	row := c.Row
	old, found := s.schedules.rows.Get(scheduleID(row.Key))
	if found && old.Version != row.Version || !found && row.Version != 0 || len(c.Jobs) > 0 && c.ClockMs > s.ClockMs {
		return Result{LifeMismatch: true}
	}
	if count := uint64(s.schedules.rows.Len()) + 1; !found && row.Spec() != nil && count > registry.MaxSchedules {
		return Result{Refusal: overLimit(registry.CodeTooLarge, registry.MaxSchedules, count, registry.Fields{Field: "schedules"})}
	}
	begin := s.beginBatch()
	for i := range c.Jobs {
		if p, ok := s.processes.Get(c.Jobs[i].Registration.ID); !ok {
			result = c.Jobs[i].applyScheduled(s)
		} else if p.common.Identity.Kind == row.Key.Kind {
			result = Result{Process: p}
		} else {
			result = Result{LifeMismatch: true}
		}
		if result.LifeMismatch || result.Refusal != nil {
			s.rollBack(begin)
			return result
		}
	}
	s.endBatch()
	if row.Spec() == nil {
		s.schedules.remove(row.Key)
		return result
	}
	row.Version = max(row.Version, s.Index) + 1
	s.schedules.put(&row)
	return result
}

// Schedule returns a row, nil if there is none. It must not be changed.
func (v View) Schedule(k registry.ScheduleKey) *Schedule {
	row, _ := v.state.schedules.rows.Get(scheduleID(k))
	return row
}

// Schedules returns the schedules of a name, by kind ascending; "" stands for all names. They
// must not be changed.
func (v View) Schedules(name string) (rows []*Schedule) {
	v.state.schedules.rows.Ascend(name, func(_ string, row *Schedule) bool {
		if name != "" && row.Key.Name != name {
			return false
		}
		rows = append(rows, row)
		return true
	})
	return rows
}

// ScheduleRecord returns the public record of a row.
func (v View) ScheduleRecord(row *Schedule) registry.ScheduleRecord {
	record := registry.ScheduleRecord{
		Name: row.Key.Name, Kind: row.Key.Kind, Spec: *row.Spec(), SetBy: row.SetBy, NextMs: row.NextMs, Paused: row.Paused,
		Resting: row.Dropped && row.Set == nil, Problem: row.Problem,
	}
	if row.Set == nil {
		record.SetBy, record.ByWorker = registry.Author{Name: row.DeclaredBy}, true
	}
	if row.Last != nil {
		last := *row.Last
		if p, ok := v.state.processes.Get(last.ProcessID); ok {
			last.State = p.status().State
		}
		record.Last = &last
	}
	return record
}

// ListSchedules reads one page of the schedules, by name and kind ascending. Spec A15.
func (v View) ListSchedules(request registry.PageRequest) (registry.Page[registry.ScheduleRecord], error) {
	pager, err := newPager[registry.ScheduleRecord](request, listSchedules)
	if err != nil {
		return pager.page, err
	}
	v.state.schedules.rows.Ascend(pager.after, func(id string, row *Schedule) bool {
		return id == pager.after || pager.more(id) && pager.add(v.ScheduleRecord(row), row.memory())
	})
	return pager.page, nil
}

// LastProcess returns the greatest process ID that has the prefix and is less than before, or "".
// It considers only processes of the kind, created by createdByMs.
// It scans a bounded number of processes.
func (v View) LastProcess(kind, prefix, before string, createdByMs uint64) (last string) {
	looked := 0
	v.state.processes.Descend(before, func(id string, p *process) bool {
		looked++
		if !strings.HasPrefix(id, prefix) || looked > registry.MaxPageExamined {
			return false
		}
		if id < before && p.common.Identity.Kind == kind && p.createdAtMs <= createdByMs {
			last = id
		}
		return last == ""
	})
	return last
}
