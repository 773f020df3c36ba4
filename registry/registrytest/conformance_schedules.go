package registrytest

import (
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

const minute, hour = 60_000, 3_600_000

var scheduleChecks = []Check{
	{
		Name:  "a schedule is as it was set, until it is removed",
		Why:   "spec 5.44, A30: what an operator has set, workers do not change",
		Needs: NeedsSchedules,
		check: func(s *scene) {
			all := s.Registry.(registry.Schedules)
			spec := s.schedule("yearly", "0 0 1 1 *")
			key := registry.ScheduleKey{Name: s.id("yearly")}
			s.refused(registry.CodeNotFound, failure(all.PauseSchedule(s.ctx, key, "")))
			s.refused(registry.CodeInvalidArgument, failure(all.SetSchedule(s.ctx, s.schedule("never", "0 0 30 2 *"))))
			for range 2 {
				record := must(all.SetSchedule(s.ctx, spec))(s)
				s.same("the spec", record.Spec, spec)
				next := time.UnixMilli(int64(record.NextMs)).UTC()
				s.holds(next.YearDay() == 1 && next.Hour() == 0, "the next time is %v", next)
			}
			other := spec
			other.Jobs = []registry.ScheduledJob{{Times: "@every 1h", Registration: spec.Jobs[0].Registration}}
			declared := must(all.DeclareSchedule(s.ctx, registry.ScheduleDeclaration{Spec: other, Worker: "w", TTLMs: hour}))(s)
			s.same("the spec that counts", declared.Spec, spec)
			paused := must(all.PauseSchedule(s.ctx, key, "month end"))(s)
			s.holds(paused.Paused != nil && paused.Paused.Reason == "month end", "the pause is %+v", paused.Paused)
			job := must(all.RunSchedule(s.ctx, key))(s)
			s.holds(strings.HasPrefix(job.ID, s.id("yearly-by-hand-")), "a job by hand is called %s", job.ID)
			record := must(all.ResumeSchedule(s.ctx, key))(s)
			s.holds(record.Paused == nil && record.Last != nil && record.Last.ProcessID == job.ID, "after the pause: %+v", record)
			s.done(all.RemoveSchedule(s.ctx, key))
			found := must(registry.Collect(s.ctx, all.ListSchedules))(s)
			for _, record := range found {
				if record.Name == key.Name {
					s.same("the spec of the workers", record.Spec, other)
				}
			}
			s.refused(registry.CodeInvalidArgument, all.RemoveSchedule(s.ctx, key))
		},
	},
	{
		Name: "each time has one job, which is there at its time",
		Why:  "spec A30: and if nobody lives, one job waits, and the others are made when somebody does",
		check: ifImplemented(func(s *scene, all registry.Schedules) {
			next := s.set(all, "hourly", "0 * * * *").NextMs
			s.asks()
			s.Advance(next - s.now() - 1)
			s.same("jobs before the time", s.jobs("hourly"), []string{})
			s.asks()
			s.Advance(1)
			first := s.jobs("hourly")
			s.same("jobs at the time", first, []string{s.id("hourly-") + time.UnixMilli(int64(next)).UTC().Format("20060102T150405Z")})
			s.Advance(3 * hour)
			equal(s, "jobs while nobody lives", len(s.jobs("hourly")), 1)
			s.asks()
			s.Advance(1000)
			equal(s, "jobs when somebody lives again", len(s.jobs("hourly")), 4)
		}),
	},
	{
		Name: "of the specs that living workers declare, the one that first appeared last counts",
		Why:  "spec A30: an older worker that restarts in a deploy changes nothing, and a rollback counts",
		check: ifImplemented(func(s *scene, all registry.Schedules) {
			declare := func(times, want string) {
				s.Helper()
				record := must(all.DeclareSchedule(s.ctx, registry.ScheduleDeclaration{Spec: s.schedule("s", times), Worker: times, TTLMs: minute}))(s)
				equal(s, "the times that count", record.Spec.Jobs[0].Times, want)
				s.holds(record.ByWorker && record.SetBy.Name == want, "set by %+v", record.SetBy)
			}
			declare("0 3 * * *", "0 3 * * *")
			declare("0 5 * * *", "0 5 * * *")
			declare("0 3 * * *", "0 5 * * *")
			s.Advance(minute - 1)
			declare("0 3 * * *", "0 5 * * *")
			s.Advance(1)
			declare("0 3 * * *", "0 3 * * *")
			declare("0 5 * * *", "0 5 * * *")
		}),
	},
	{
		Name: "a schedule that a release has dropped rests, and its times are made up once it is declared again",
		Why:  "spec A30: workers of its kind live, and none declares it",
		check: ifImplemented(func(s *scene, all registry.Schedules) {
			declare := func() registry.ScheduleRecord {
				return must(all.DeclareSchedule(s.ctx, registry.ScheduleDeclaration{Spec: s.schedule("s", "0 * * * *"), Worker: "w", TTLMs: minute}))(s)
			}
			next := declare().NextMs
			for s.now() < next+hour {
				s.asks()
				s.Advance(minute / 4)
			}
			s.same("jobs of a schedule that rests", s.jobs("s"), []string{})
			list := must(all.ListSchedules(s.ctx, registry.PageRequest{}))(s)
			s.holds(list.Items[0].Resting, "the schedule does not rest: %+v", list.Items[0])
			s.holds(!declare().Resting, "the schedule rests although it is declared")
			s.Advance(1000)
			equal(s, "jobs of the missed times", len(s.jobs("s")), 2)
		}),
	},
	{
		Name: "times in a pause are not made up, and those before it are",
		Why:  "spec A30",
		check: ifImplemented(func(s *scene, all registry.Schedules) {
			next := s.set(all, "s", "0 * * * *").NextMs
			key := registry.ScheduleKey{Name: s.id("s")}
			s.Advance(next - s.now()) // one job waits, and the next two times are missed
			equal(s, "jobs", len(s.jobs("s")), 1)
			s.Advance(2*hour + 2*minute)
			s.done(failure(all.PauseSchedule(s.ctx, key, "")))
			s.Advance(5 * hour)
			s.asks()
			equal(s, "jobs in a pause", len(s.jobs("s")), 1)
			s.done(failure(all.ResumeSchedule(s.ctx, key)))
			s.asks()
			s.Advance(1000)
			equal(s, "jobs after the pause", len(s.jobs("s")), 3)
			s.Advance(hour)
			s.asks()
			s.Advance(1000)
			equal(s, "jobs after the next time", len(s.jobs("s")), 4)
		}),
	},
}

// schedule makes a spec of one job.
func (s *scene) schedule(name, times string) registry.ScheduleSpec {
	r := plain(s.id(name))
	r.Disposition, r.Identity.Kind = registry.Rerunnable, s.id("kind")
	return registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: times, Registration: r}}}
}

func (s *scene) set(all registry.Schedules, name, times string) registry.ScheduleRecord {
	s.Helper()
	return must(all.SetSchedule(s.ctx, s.schedule(name, times)))(s)
}

// jobs returns the ids of the jobs of a schedule.
func (s *scene) jobs(name string) []string {
	s.Helper()
	return s.own(s.list(registry.ProcessListFilter{Status: registry.StatusAny, IDPrefix: s.id(name + "-")}))
}

// asks shows that a worker lives.
func (s *scene) asks() {
	s.Helper()
	s.done(failure(s.Registry.(registry.Queue).ClaimNext(s.ctx, registry.ClaimNextRequest{Owner: owner("w", "1"), TTLMs: minute, Limit: 1, Kinds: []string{s.id("kind")}})))
}

// now is the registry's clock.
func (s *scene) now() uint64 {
	s.Helper()
	var info registry.AnswerInfo
	s.done(s.CompleteProcessLease(registry.WithAnswerInfo(s.ctx, &info), registry.ProcessLeaseCompletion{ProcessID: s.id("none"), LeaseToken: "none"}))
	return info.ClockMs
}
