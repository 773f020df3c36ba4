package decide

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

var scheduleSeed = flag.Uint64("schedule-seed", 0, "the seed of the one story that TestSchedulesFollowAPlainReckoning tells")

const quarter = 15 * time.Minute

// plainSpec is a spec with times at one minute of one hour, or of all hours if hour is -1.
type plainSpec struct {
	input        string
	zone         *time.Location
	minute, hour int
	missed       int
	overlap      registry.ScheduleOverlap
}

func (p *plainSpec) spec() registry.ScheduleSpec {
	spec := specOf(fmt.Sprintf("TZ=%s %d %s * * *", p.zone, p.minute, strings.Replace(fmt.Sprint(p.hour), "-1", "*", 1)))
	spec.Missed, spec.Overlap = new(uint64(p.missed)), p.overlap
	spec.Jobs[0].Registration.Input.Metadata = registry.JSON(p.input)
	return *spec
}

// has looks at the clocks of the zone, which change by an hour in all zones of the test.
func (p *plainSpec) has(at time.Time) bool {
	wall, hourBefore := at.In(p.zone), at.Add(-time.Hour).In(p.zone).Hour()
	shownFirst := wall.Hour() == p.hour && hourBefore != p.hour
	jumpedOver := (hourBefore+1)%24 == p.hour && wall.Hour() == (p.hour+1)%24
	return wall.Minute() == p.minute && (p.hour < 0 || shownFirst || jumpedOver)
}

// plainSchedule is A30 with lists. It has no periods of grace: these are over before the test
// compares.
type plainSchedule struct {
	// living are the releases whose workers run. A nil release does not have the schedule.
	living []*plainSpec
	// busy workers take jobs and do not end them.
	busy bool
	// appeared are the releases in the order of their first declaration.
	appeared              []*plainSpec
	declared, set, counts *plainSpec
	paused, dropped       bool
	// open has each quarter of an hour outside of pauses, from the first time without a job on.
	open []time.Time
	// untaken and unended are about the last job.
	untaken, unended bool
	// keyed means that a job with the serial key of the overlap policy is unfinished. It counts even if
	// later jobs had no key, or the schedule was removed.
	keyed bool
	jobs  []string
}

func (p *plainSchedule) pass(at time.Time) {
	if !p.paused && p.counts != nil && (len(p.open) > 0 || p.counts.has(at)) {
		p.open = append(p.open, at)
	}
}

func (p *plainSchedule) isDeclared() bool {
	return slices.ContainsFunc(p.living, func(release *plainSpec) bool { return release != nil })
}

func (p *plainSchedule) chooseSpec() {
	for _, release := range p.living {
		if release != nil && !slices.Contains(p.appeared, release) {
			p.appeared = append(p.appeared, release)
		}
	}
	for _, release := range p.appeared {
		if slices.Contains(p.living, release) {
			p.declared = release
		}
	}
	if len(p.living) > 0 {
		p.dropped = !p.isDeclared()
	}
	p.counts = p.set
	if p.set == nil {
		p.counts = p.declared
	}
	for len(p.open) > 0 && !p.counts.has(p.open[0]) {
		p.open = p.open[1:]
	}
}

// settle makes one job after the other, until none is due.
func (p *plainSchedule) settle(now time.Time) {
	p.chooseSpec()
	for {
		justEnded := false
		if len(p.living) > 0 {
			justEnded = (p.unended || p.keyed) && !p.busy
			p.untaken, p.unended, p.keyed = false, p.unended && p.busy, p.keyed && p.busy
		}
		if len(p.open) == 0 || p.paused || p.dropped && p.set == nil || p.untaken {
			return
		}
		all := slices.DeleteFunc(slices.Clone(p.open), func(at time.Time) bool { return !p.counts.has(at) })
		var due []time.Time
		for i, at := range all {
			if at.Equal(now) || i >= len(all)-p.counts.missed || i == 0 && justEnded && p.counts.overlap == registry.OverlapWait {
				due = append(due, at)
			}
		}
		switch overlap := p.counts.overlap; {
		case overlap == registry.OverlapWait && (p.unended || p.keyed):
			return
		case len(due) == 0, overlap == registry.OverlapSkip && (p.unended || p.keyed):
			p.open = nil
			return
		case overlap == registry.OverlapSkip:
			due = due[len(due)-1:]
		}
		p.jobs = append(p.jobs, "s-"+due[0].UTC().Format("20060102T150405Z ")+p.counts.input)
		p.untaken, p.unended, p.keyed = true, true, p.keyed || p.counts.overlap > registry.OverlapStart
		p.open = slices.DeleteFunc(p.open, func(at time.Time) bool { return len(due) == 1 || at.Before(due[1]) })
	}
}

// scheduleRig is a leader with the schedule "s" of the kind "k".
type scheduleRig struct {
	*Registry
	t   *testing.T
	log *testLog
	// taken are the jobs that workers have taken and not ended.
	taken []string
}

var rigKey = registry.ScheduleKey{Name: "s", Kind: "k"}

func newScheduleRig(t *testing.T, now time.Time) *scheduleRig {
	r, log := newTestRegistry(t)
	log.stamp = uint64(now.UnixMilli())
	return &scheduleRig{Registry: r, t: t, log: log}
}

func (r *scheduleRig) must(_ any, err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *scheduleRig) now() time.Time       { return time.UnixMilli(int64(r.log.stamp)).UTC() }
func (r *scheduleRig) pass(d time.Duration) { r.log.stamp += uint64(d.Milliseconds()) }
func (r *scheduleRig) run()                 { r.must(r.RunSchedules(r.t.Context())) }
func (r *scheduleRig) pause()               { r.must(r.PauseSchedule(r.t.Context(), rigKey, "")) }
func (r *scheduleRig) resume()              { r.must(r.ResumeSchedule(r.t.Context(), rigKey)) }

func (r *scheduleRig) newLeader() {
	r.Registry = NewRegistry(r.log, registry.TierDurable, new(countingReader))
	r.run()
}

func (r *scheduleRig) prune() {
	r.must(r.PruneProcesses(r.t.Context(), r.log.stamp, registry.ProcessListFilter{}))
}

func (r *scheduleRig) declare(spec registry.ScheduleSpec) {
	r.must(r.DeclareSchedule(r.t.Context(), registry.ScheduleDeclaration{Spec: spec, Worker: "w", TTLMs: 90_000}))
}

// work takes the jobs that are ready, and ends them unless the workers are busy.
func (r *scheduleRig) work(busy bool) {
	const limit = 2
	for more := true; more; {
		claims, err := r.ClaimNext(r.t.Context(), registry.ClaimNextRequest{
			Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, TTLMs: registry.MaxLeaseTTLMs, Limit: limit, Kinds: []string{"k"}, WaitMs: 45_000,
		})
		r.must(nil, err)
		for _, c := range claims {
			r.taken = append(r.taken, c.Record.ID)
		}
		more = len(claims) == limit
	}
	for ; !busy && len(r.taken) > 0; r.taken = r.taken[1:] {
		r.must(r.CompleteProcess(r.t.Context(), r.taken[0], registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil))
	}
}

// newJobs returns the jobs that the leader has proposed since the last call.
func (r *scheduleRig) newJobs() (jobs []registry.ProcessRegistration) {
	for _, c := range r.log.commands {
		if change, ok := c.Body.(*fsm.ChangeSchedule); ok {
			for _, job := range change.Jobs {
				jobs = append(jobs, job.Registration)
			}
		}
	}
	r.log.commands = nil
	return jobs
}

// scheduleStory lets the same things happen to a leader and to a plainSchedule.
type scheduleStory struct {
	*scheduleRig
	plain    plainSchedule
	random   *rand.Rand
	releases []*plainSpec
}

// newScheduleStory begins some hours before the clocks of a zone change.
func newScheduleStory(t *testing.T, random *rand.Rand) *scheduleStory {
	names := strings.Fields("Europe/Berlin Europe/Dublin America/New_York America/Havana America/Santiago Australia/Adelaide Pacific/Chatham")
	zone := cron.Zone("TZ=" + names[random.IntN(len(names))])
	_, change := time.Date(2026+random.IntN(40), time.Month(1+random.IntN(9)), 1, 0, 0, 0, 0, zone).ZoneBounds()
	s := &scheduleStory{scheduleRig: newScheduleRig(t, change.Truncate(quarter).Add(-time.Duration(4+random.IntN(16))*quarter)), random: random}
	for i := range 3 {
		spec := &plainSpec{
			input: fmt.Sprint(i), zone: zone, minute: 15 * random.IntN(4), hour: -1,
			missed: []int{0, 1, 3, 100, 120}[random.IntN(5)], overlap: registry.ScheduleOverlap(random.IntN(4)),
		}
		if random.IntN(3) == 0 {
			spec.hour = (change.Hour() + 23 + random.IntN(2)) % 24
		}
		s.releases = append(s.releases, spec)
	}
	s.plain.living, s.releases = []*plainSpec{s.releases[0]}, append(s.releases, nil)
	return s
}

// happen lets one thing happen, and returns its name.
func (s *scheduleStory) happen() string {
	p, ctx := &s.plain, s.t.Context()
	release := s.releases[s.random.IntN(len(s.releases))]
	switch n := s.random.IntN(24); {
	case n < 3:
		p.living = append(p.living, release)
		return fmt.Sprintf("a worker starts with %+v", release)
	case n < 7 && len(p.living) > 0:
		i := s.random.IntN(len(p.living))
		release = p.living[i]
		p.living = slices.Delete(p.living, i, i+1)
		return fmt.Sprintf("a worker stops with %+v", release)
	case n == 7 && p.counts != nil:
		s.pause()
		p.paused = true
		return "pause"
	case n >= 8 && n < 11 && p.paused:
		s.resume()
		p.paused = false
		return "resume"
	case n == 11 && release != nil:
		s.must(s.SetSchedule(ctx, release.spec()))
		p.set = release
		return fmt.Sprintf("set %+v", release)
	case n >= 12 && n < 15 && p.set != nil:
		s.must(nil, s.RemoveSchedule(ctx, rigKey))
		p.set = nil
		if !p.isDeclared() {
			*p = plainSchedule{living: p.living, busy: p.busy, keyed: p.keyed}
		}
		return "remove"
	case n == 15:
		p.busy = !p.busy
		return fmt.Sprint("workers are busy: ", p.busy)
	case n == 16:
		s.prune()
		return "prune"
	case n == 17:
		for range []int{0, 0, 5, 9, 20, 96 * 6, 96 * 45}[s.random.IntN(7)] {
			s.pass(quarter)
			p.pass(s.now().Truncate(quarter))
		}
		s.newLeader()
		return "a new leader"
	}
	return ""
}

// compare lets workers and leader work for some minutes. All jobs must be as reckoned.
func (s *scheduleStory) compare(minutes int) {
	p := &s.plain
	p.jobs = nil
	p.settle(s.now())
	var jobs []string
	for range minutes {
		for _, release := range p.living {
			if release != nil {
				s.declare(release.spec())
			}
		}
		for before := -1; before < len(jobs); {
			before = len(jobs)
			if len(p.living) > 0 {
				s.work(p.busy)
			}
			s.run()
			for _, job := range s.newJobs() {
				jobs = append(jobs, job.ID+" "+string(job.Input.Metadata))
			}
		}
		s.pass(time.Minute)
	}
	if !slices.Equal(jobs, p.jobs) {
		s.t.Fatalf("before %s, with %+v:\n got %q\nwant %q", s.now(), p.counts, jobs, p.jobs)
	}
}

// TestSchedulesFollowAPlainReckoning tells random stories of deploys, operators, slow jobs, prunes
// and outages. Times are at full quarters of an hour, and all else happens between them.
func TestSchedulesFollowAPlainReckoning(t *testing.T) {
	slowtest.Mark(t)
	seeds := []uint64{*scheduleSeed}
	if *scheduleSeed == 0 {
		for seeds = nil; len(seeds) < 8; {
			seeds = append(seeds, rand.Uint64())
		}
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint("-schedule-seed=", seed), func(t *testing.T) {
			s := newScheduleStory(t, rand.New(rand.NewPCG(seed, 0)))
			for range 60 {
				s.plain.pass(s.now())
				s.compare(2)
				if event := s.happen(); event != "" {
					t.Log(s.now(), event)
				}
				s.compare(13)
			}
		})
	}
}

// TestRareStoriesOfASchedule begin at 00:30 with a worker that declares each full hour.
func TestRareStoriesOfASchedule(t *testing.T) {
	const hour = time.Hour
	hourly := *specOf("0 * * * *")
	for _, c := range []struct {
		name string
		tell func(r *scheduleRig)
		// want has the times of the jobs that workers get.
		want string
	}{
		{"a job that came before missed ones does not come again after a prune", func(r *scheduleRig) {
			r.pass(5 * hour / 2)
			r.newLeader()
			r.work(false)
			r.pass(time.Second)
			r.prune()
			r.declare(hourly)
		}, "0100 0200"},
		{"a job that came before missed ones does not hide them", func(r *scheduleRig) {
			r.pass(5 * hour / 2)
			r.newLeader()
			r.work(false)
			r.pass(quarter)
			r.run()
			r.declare(hourly)
		}, "0100 0200"},
		{"a time that got its job while the clock was ahead gets no second one", func(r *scheduleRig) {
			r.pass(3 * hour)
			r.declare(hourly)
			r.run()
			r.pass(-3 * hour)
			r.run()
			r.pass(hour / 2)
			r.declare(hourly)
		}, "0100 0200 0300"},
		{"a pause while the clock was ahead takes no later times", func(r *scheduleRig) {
			r.pass(hour)
			r.pause()
			r.pass(3 * hour)
			r.resume()
			r.pass(-4 * hour)
			r.run()
			r.pass(3 * hour)
			r.declare(hourly)
		}, "0100 0200 0300"},
		{"no pause is forgotten among many", func(r *scheduleRig) {
			r.pass(hour)
			for range maxGaps + 1 {
				r.pause()
				r.pass(hour)
				r.resume()
				r.pass(time.Second)
			}
			r.declare(hourly)
		}, ""},
		{"while nobody lives, only one job runs out of time", func(r *scheduleRig) {
			for range 3 {
				r.pass(hour)
				r.run()
				for _, job := range r.newJobs() {
					r.must(r.CompleteProcess(r.t.Context(), job.ID, registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: registry.FailureTimeout}, nil))
				}
			}
			r.declare(hourly)
		}, "0200 0300"},
		{"a spec that comes back within a day is the older one", func(r *scheduleRig) { r.comeBack(hourly, 23*hour) }, ""},
		{"a spec that comes back after a day is the newer one", func(r *scheduleRig) { r.comeBack(hourly, 25*hour) }, "0200"},
		{"jobs that were submitted in advance are found beside a longer name", func(r *scheduleRig) {
			for _, name := range []string{"s", "s-5m"} {
				job := hourly.Jobs[0].Registration
				job.ID = cron.JobID(name, day.Add(2*hour))
				r.must(r.RegisterProcess(r.t.Context(), job))
			}
			r.work(false)
			r.pass(3 * hour)
			r.declare(hourly)
		}, "0300"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newScheduleRig(t, day.Add(hour/2))
			r.declare(hourly)
			c.tell(r)
			r.run()
			r.work(true)
			var got []string
			for _, id := range r.taken {
				got = append(got, id[len("s-20260130T"):][:4])
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("jobs %q, want the times %q", r.taken, c.want)
			}
		})
	}
}

// comeBack deploys a release without a near time, and later starts the old release beside it.
func (r *scheduleRig) comeBack(old registry.ScheduleSpec, after time.Duration) {
	r.declare(*specOf("@yearly"))
	r.pass(after)
	r.declare(*specOf("@yearly"))
	r.declare(old)
	r.pass(time.Hour / 2)
}
