package decide

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Which times of a schedule get a job. Spec A30.
//
// A time is settled when it has its job, or when it will never get one. All times before NextMs
// are settled, and so are the times in Gaps. The other times up to now are open. An open time is
// on time for a minute, and missed after that. The row alone says all this, because jobs may be
// deleted.

// settle makes the jobs of the open times, the oldest first.
func (s *schedule) settle() {
	if s.isOnTime(s.NextMs) || s.mayMakeUp() {
		s.settleInOrder()
	} else {
		s.settleOnTime()
	}
}

// settleInOrder makes jobs from NextMs on, and moves NextMs behind them.
func (s *schedule) settleInOrder() {
	table := s.dueTable()
	if len(table) == 0 {
		return
	}
	due := s.wantedTimes(table)
	if len(due) == 0 {
		s.Problem = "it was missed"
	}
	if settled := s.makeJobs(table, due); settled < len(due) {
		s.moveOn(table, due[settled]-1)
		s.more = !s.oneJobAtATime()
	} else {
		s.moveOn(table, s.nowMs)
	}
}

// settleOnTime makes only the jobs that are on time. Missed times stay open.
func (s *schedule) settleOnTime() {
	if s.isOnTime(s.NextMs) {
		s.settleInOrder()
		return
	}
	table := s.dueTable()
	if len(table) == 0 || s.waits() { // jobs that wait for each other keep their order
		return
	}
	due := slices.DeleteFunc(s.openTimes(table, maxOnTime), func(at uint64) bool { return !s.isOnTime(at) })
	if settled := s.makeJobs(table, due); settled > 0 {
		gap := fsm.Gap{FromMs: due[0] - 1, ToMs: due[settled-1]}
		if n := len(s.Gaps); n > 0 && table.next(s.Gaps[n-1].ToMs) == due[0] {
			gap.FromMs = s.Gaps[n-1].ToMs // the last gap grows
		}
		s.addGap(table, gap)
	}
}

// dueTable returns the timetable if a time is open and may get its job now, and else nil.
func (s *schedule) dueTable() timetable {
	switch {
	case s.Spec() == nil, s.NextMs == 0, s.NextMs > s.nowMs:
	case s.full, s.Paused != nil, s.Dropped && s.Set == nil:
	case s.waits() && !s.lastEnded:
	case s.nobodyLives() && !s.lastTaken:
	default:
		return timesOf(s.Spec())
	}
	return nil
}

// waits tells whether each job waits for the end of the job before it.
func (s *schedule) waits() bool { return s.Spec().Overlap == registry.OverlapWait }

func (s *schedule) oneJobAtATime() bool { return s.waits() || s.nobodyLives() }

// nobodyLives tells whether the leader has listened for long enough, and hears no worker.
func (s *schedule) nobodyLives() bool {
	return !s.asking && len(s.texts) == 0 && s.nowMs >= s.beganMs+unknownMs
}

// mayMakeUp tells whether missed times may get jobs. They must wait while the leader cannot know
// whether a release has dropped the schedule: the leader is new, or workers only ask for jobs.
func (s *schedule) mayMakeUp() bool {
	return len(s.texts) > 0 || s.asking && s.Set != nil || s.nobodyLives()
}

// isOnTime tells whether a time is not missed yet. No time becomes missed in the first minute of
// a leader, because the leader may have to wait for the workers.
func (s *schedule) isOnTime(ms uint64) bool {
	now := s.nowMs
	if now < s.beganMs+onTimeMs {
		now = s.beganMs
	}
	return ms+onTimeMs >= now
}

// wantedTimes returns the open times that get a job, the oldest first: the latest Missed times,
// and all times that are on time.
func (s *schedule) wantedTimes(table timetable) []uint64 {
	limit := registry.DefaultMissed
	if missed := s.Spec().Missed; missed != nil {
		limit = int(*missed)
	}
	wanted := s.openTimes(table, max(limit, maxOnTime))
	for len(wanted) > limit && !s.isOnTime(wanted[0]) {
		wanted = wanted[1:]
	}
	// NextMs counts even if the time zones of this leader do not have it. It is not missed
	// either if it has only waited for the end of the last job.
	if (s.isOnTime(s.NextMs) || s.waits() && s.isOnTime(s.lastEndedMs)) && !slices.Contains(wanted, s.NextMs) {
		wanted = slices.Insert(wanted, 0, s.NextMs)
	}
	return wanted
}

// openTimes returns the latest open times, at most limit of them, the oldest first.
func (s *schedule) openTimes(table timetable, limit int) (open []uint64) {
	toMs := s.nowMs
	for _, gap := range slices.Backward(s.Gaps) {
		open = append(table.latest(gap.ToMs+1, toMs, limit-len(open)), open...)
		toMs = min(toMs, gap.FromMs)
	}
	return append(table.latest(s.NextMs, toMs, limit-len(open)), open...)
}

// makeJobs makes jobs for the first times of due, and returns how many times are settled by that.
func (s *schedule) makeJobs(table timetable, due []uint64) (settled int) {
	if len(due) > 0 && s.Spec().Overlap == registry.OverlapSkip {
		if latest := due[len(due)-1]; s.lastEnded {
			s.makeJob(latest, table.jobAt(latest))
		} else {
			s.Problem = "the job before it had not ended"
		}
		return len(due)
	}
	bytes := 0
	for i, at := range due {
		registration := table.jobAt(at)
		bytes += rules.RegistrationBytes(registration)
		if i > 0 && (s.oneJobAtATime() || i == maxJobsAtOnce || bytes > maxJobBytes) {
			return i
		}
		s.makeJob(at, registration)
	}
	return len(due)
}

func (s *schedule) makeJob(atMs uint64, registration *registry.ProcessRegistration) {
	s.jobs = append(s.jobs, scheduledJob{atMs: atMs, registration: registration})
	s.Problem, s.lastEnded, s.lastTaken = "", false, false
}

// moveOn sets NextMs to the first time after afterMs that is in no gap, and drops the gaps before
// that time.
func (s *schedule) moveOn(table timetable, afterMs uint64) {
	s.NextMs = table.next(afterMs)
	for len(s.Gaps) > 0 && s.Gaps[0].FromMs < s.NextMs {
		if s.NextMs <= s.Gaps[0].ToMs {
			s.NextMs = table.next(s.Gaps[0].ToMs)
		}
		s.Gaps = s.Gaps[1:]
	}
	if len(s.Gaps) == 0 {
		s.Gaps = nil
	}
}

// addGap settles the times of a gap, while times before the gap stay open.
func (s *schedule) addGap(table timetable, gap fsm.Gap) {
	gaps := append(slices.Clone(s.Gaps), gap)
	slices.SortFunc(gaps, func(a, b fsm.Gap) int { return cmp.Compare(a.FromMs, b.FromMs) })
	s.Gaps = nil
	for _, gap := range gaps {
		if last := len(s.Gaps) - 1; last >= 0 && s.Gaps[last].ToMs >= gap.FromMs { // they touch
			s.Gaps[last].ToMs = max(s.Gaps[last].ToMs, gap.ToMs)
		} else {
			s.Gaps = append(s.Gaps, gap)
		}
	}
	if len(s.Gaps) > maxGaps { // better to lose the oldest missed times than to forget a pause
		s.moveOn(table, s.Gaps[0].ToMs)
	}
}
