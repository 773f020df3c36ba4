package decide

import (
	"reflect"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/registry"
)

// The rules of schedules: which spec counts, and how calls change a row. settle.go says which
// times get a job. The rules depend only on the row, on the workers that the leader hears, and
// on the clock. Spec A30.

const (
	// onTimeMs is for how long a time may be without its job before it is missed.
	onTimeMs = 60_000
	// maxOnTime is how many times can be on time at once: one a second, and see isOnTime.
	maxOnTime = 2*onTimeMs/1000 + 1
	// rememberedMs is for how long a spec that no worker declares keeps its place in Texts.
	rememberedMs = 24 * 3_600_000
	// unknownMs is for how long a new leader takes a schedule as it stands, because it has not
	// heard of the workers yet. They declare their schedules and ask for work each few seconds.
	unknownMs = 30_000
	// maxGaps is how many gaps a schedule remembers while times before them wait for a job.
	maxGaps = 16
	// maxTexts is how many specs that workers have declared a schedule remembers.
	maxTexts = 32
	// maxJobsAtOnce and maxJobBytes bound the jobs that one command makes. A single job may be
	// larger.
	maxJobsAtOnce = 100
	maxJobBytes   = 256 << 10
)

// schedule is a row while the rules change it.
type schedule struct {
	fsm.Schedule
	// before is the row in the state. Its version is 0 if there is none.
	before fsm.Schedule
	nowMs  uint64
	term   uint64
	workers
	// declared is the number of the declared spec, see fsm.TextOf.
	declared uint64
	// lastEnded tells that the last job has ended or was deleted, and lastEndedMs when it
	// ended. lastTaken tells that it has reached a worker, or needs none any more.
	lastEnded, lastTaken bool
	lastEndedMs          uint64
	// submitted is the latest job, if a worker has submitted it ahead of its time.
	submitted submittedJob
	// jobs are made together with the change of the row.
	jobs []scheduledJob
	// more tells that further jobs are due, and did not fit into one command.
	more bool
	// full tells that the state has no room for jobs: their times wait.
	full bool
}

// workers describes the workers of a schedule, as the leader hears them.
type workers struct {
	// beganMs is when the leader began to listen.
	beganMs uint64
	// texts has the numbers of the specs that living workers declare, each with the time at which
	// its declaration runs out. recent also has the specs that ran out within rememberedMs.
	texts, recent map[uint64]uint64
	// endMs is when the last declaration runs out.
	endMs uint64
	// asking tells that workers ask for jobs of the kind. askingMs is the time of their first
	// request, askedMs the time of their latest request.
	asking            bool
	askingMs, askedMs uint64
}

// dropped tells whether workers live and none declares the schedule: a worker still asks for jobs
// a minute after the last declaration ran out. Workers that all stop at once do not ask so late.
func (w *workers) dropped(ttlMs, nowMs uint64) bool {
	return w.asking && len(w.texts) == 0 && nowMs >= w.askingMs+ttlMs && w.askedMs >= max(w.beganMs+ttlMs, w.endMs)+onTimeMs
}

type scheduledJob struct {
	atMs uint64
	// id is empty if it follows from the time.
	id           string
	registration *registry.ProcessRegistration
}

// run brings the row up to date and makes the jobs that are due.
func (s *schedule) run() {
	s.followClock()
	s.forgetSpecs()
	if s.Set == nil && !s.Dropped && s.dropped(s.TTLMs, s.nowMs) {
		s.settleOnTime()
		s.Dropped = true
	}
	s.settle()
}

// followClock corrects the times that were stored while the clock was ahead, or before the rules
// of a time zone changed.
func (s *schedule) followClock() {
	if s.Paused != nil && s.Paused.AtMs > s.nowMs {
		pause := *s.Paused
		pause.AtMs = s.nowMs
		s.Paused = &pause
	}
	s.Gaps = slices.DeleteFunc(slices.Clone(s.Gaps), func(gap fsm.Gap) bool { return gap.FromMs > s.nowMs })
	for i := range s.Gaps {
		s.Gaps[i].ToMs = min(s.Gaps[i].ToMs, s.nowMs)
	}
	if next := timesOf(s.Spec()).next(s.nowMs); next > 0 && (s.NextMs == 0 || next < s.NextMs) {
		s.NextMs = next
	}
}

// forgetSpecs drops the specs that this leader has not heard for a day. If a release brings such
// a spec back, it is the newest spec.
func (s *schedule) forgetSpecs() {
	if s.nowMs >= s.beganMs+rememberedMs {
		s.Texts = slices.DeleteFunc(slices.Clone(s.Texts), func(text uint64) bool { return text != s.declared && s.recent[text] == 0 })
	}
}

// declare takes the spec of a worker, unless a living worker has a newer spec. text is the number
// of the spec, and known tells that living workers have declared the schedule before.
func (s *schedule) declare(d registry.ScheduleDeclaration, text uint64, known bool) error {
	s.forgetSpecs()
	if at := slices.Index(s.Texts, text); at >= 0 {
		if slices.ContainsFunc(s.Texts[at+1:], s.isDeclared) {
			return nil
		}
	} else {
		texts := slices.Clone(s.Texts)
		if len(texts) >= maxTexts {
			old := slices.IndexFunc(texts, func(text uint64) bool { return !s.isDeclared(text) })
			if old < 0 {
				return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "spec", Limit: new(uint64(maxTexts)), Value: new(uint64(maxTexts + 1))},
					"workers declare the schedule `%s` in %d ways, and one more does not count: its input and its options must not name the worker", s.Key.Name, maxTexts)
			}
			texts = slices.Delete(texts, old, old+1)
		}
		s.Texts = append(texts, text)
	}
	if s.Declared == nil || text != s.declared {
		s.change(func() { s.Declared, s.DeclaredBy, s.TTLMs = &d.Spec, d.Worker, 0 })
	}
	s.Dropped, s.TTLMs = false, max(s.TTLMs, d.TTLMs)
	if !known && s.Set == nil {
		s.passSubmitted()
	}
	return nil
}

// isDeclared tells whether a living worker declares a spec. A new leader assumes this of the
// spec in the row, until workers had the time to repeat it.
func (s *schedule) isDeclared(text uint64) bool {
	return s.texts[text] > s.nowMs || s.Declared != nil && text == s.declared && !s.Dropped && s.nowMs < s.beganMs+s.TTLMs
}

// passSubmitted moves NextMs behind the jobs that workers of an older version have submitted.
// Such workers submit in the order of the times, so no time before their latest job is open.
func (s *schedule) passSubmitted() {
	if s.submitted.atMs == 0 {
		return
	}
	table, at := timesOf(s.Spec()), min(s.submitted.atMs, s.nowMs)
	if s.before.Version == 0 {
		// As for these workers, a schedule is new if none of its recent times has a job.
		if recent := table.latest(0, s.nowMs, registry.DefaultMissed+1); len(recent) > 0 && at >= recent[0] {
			s.moveOn(table, at)
		}
	} else if at >= s.NextMs {
		s.moveOn(table, at)
	}
}

// change calls apply, which changes the spec or pauses the schedule. Jobs that are on time are
// made first, by the old spec. Missed times are replaced by the times of the new spec since then.
func (s *schedule) change(apply func()) {
	s.settleOnTime()
	from := s.nowMs
	if s.NextMs > 0 {
		from = min(from, s.NextMs-1)
	}
	apply()
	if spec := s.Spec(); spec != nil {
		s.moveOn(timesOf(spec), from)
	}
}

// resume ends a pause. The times in the pause get no jobs. Open times before it stay open.
func (s *schedule) resume() {
	if s.Paused == nil {
		return
	}
	table := timesOf(s.Spec())
	if began := min(s.Paused.AtMs, s.nowMs); s.NextMs > 0 && s.NextMs <= began {
		s.addGap(table, fsm.Gap{FromMs: began, ToMs: s.nowMs})
	} else {
		s.moveOn(table, s.nowMs)
	}
	s.Paused = nil
}

// remove takes the spec of the operator away. A schedule that no living worker declares is
// deleted.
func (s *schedule) remove() error {
	if s.Set == nil && s.submitted.waiting {
		return s.submitted.refusal()
	}
	living := slices.ContainsFunc(s.Texts, s.isDeclared)
	if living && s.Set == nil {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "key"},
			"workers declare the schedule `%s`, and no operator has set it: pause it, or remove it from their program", s.Key.Name)
	}
	s.change(func() {
		if s.Set, s.SetBy = nil, (registry.Author{}); !living {
			s.Declared = nil
		}
	})
	return nil
}

// runByHand makes a job now, with the registration that the next time has.
func (s *schedule) runByHand(records Records) error {
	spec := s.Spec()
	if spec == nil {
		return noSchedule(s.Key)
	}
	s.settleOnTime()
	if !s.lastEnded && (spec.Overlap == registry.OverlapSkip || spec.Overlap == registry.OverlapWait) {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "key"},
			"the last job of schedule `%s` has not ended, and the schedule starts no other beside it: wait for its end, or cancel it", s.Key.Name)
	}
	registration := &spec.Jobs[0].Registration
	if table := timesOf(spec); len(table) > 0 {
		registration = table.jobAt(table.next(s.nowMs))
	}
	at := time.UnixMilli(int64(s.nowMs))
	id := cron.JobID(s.Key.Name+"-by-hand", at)
	for records.Process(id) != nil { // the second job in a second
		at = at.Add(time.Second)
		id = cron.JobID(s.Key.Name+"-by-hand", at)
	}
	s.makeJob(s.nowMs, registration)
	s.jobs[len(s.jobs)-1].id = id
	return nil
}

func (s *schedule) isChanged() bool {
	return len(s.jobs) > 0 || !reflect.DeepEqual(s.Schedule, s.before)
}

// timetable has the jobs of a spec with their times.
type timetable []struct {
	cron.Times
	registration *registry.ProcessRegistration
}

// timesOf reads the times of a spec, which were checked before. A job is left out if only later
// versions know its time zone: it waits until one of them leads.
func timesOf(spec *registry.ScheduleSpec) timetable {
	table := make(timetable, 0, len(spec.Jobs))
	for i := range spec.Jobs {
		if read, err := cron.Parse(spec.Jobs[i].Times); err == nil {
			table = append(table, timetable{{read, &spec.Jobs[i].Registration}}...)
		}
	}
	return table
}

// next returns the first time after another one, 0 if there is none.
func (t timetable) next(afterMs uint64) (first uint64) {
	for _, one := range t {
		if next := one.Next(time.UnixMilli(int64(afterMs))); !next.IsZero() && (first == 0 || uint64(next.UnixMilli()) < first) {
			first = uint64(next.UnixMilli())
		}
	}
	return first
}

// latest returns the latest times from fromMs to toMs, both included, the oldest first.
func (t timetable) latest(fromMs, toMs uint64, most int) (all []uint64) {
	for _, one := range t {
		// Ask for few times first: a search far back in time is slow.
		for n := 1; ; n = min(8*n, most) {
			found := one.Latest(time.UnixMilli(int64(toMs)), n)
			if len(found) == n && n < most && uint64(found[n-1].UnixMilli()) >= fromMs {
				continue
			}
			for _, at := range found {
				if ms := uint64(at.UnixMilli()); ms >= fromMs {
					all = append(all, ms)
				}
			}
			break
		}
	}
	slices.Sort(all)
	all = slices.Compact(all)
	return all[max(0, len(all)-most):]
}

// jobAt returns the registration of the first job that has a time.
func (t timetable) jobAt(ms uint64) *registry.ProcessRegistration {
	for _, one := range t {
		if one.Next(time.UnixMilli(int64(ms)-1)).UnixMilli() == int64(ms) {
			return one.registration
		}
	}
	return t[0].registration
}
