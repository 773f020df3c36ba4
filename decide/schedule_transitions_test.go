package decide

import (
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

// day is a midnight. Times of the tests are "15:04:05" on this day, and "+" is the next one.
var day = time.Date(2026, 1, 30, 0, 0, 0, 0, time.UTC)

func clock(t testing.TB, text string) uint64 {
	t.Helper()
	if text == "" {
		return 0
	}
	later, _ := strings.CutPrefix(text, "+")
	at, err := time.Parse(time.TimeOnly, later)
	if err != nil {
		t.Fatal(err)
	}
	at = day.Add(at.Sub(at.Truncate(24 * time.Hour)))
	if later != text {
		at = at.Add(24 * time.Hour)
	}
	return uint64(at.UnixMilli())
}

func hands(ms uint64) string {
	at := time.UnixMilli(int64(ms)).UTC()
	if ms == 0 {
		return ""
	}
	return strings.Repeat("+", int(at.Sub(day)/(24*time.Hour))) + at.Format(time.TimeOnly)
}

func specOf(times string) *registry.ScheduleSpec {
	r := registry.ProcessRegistration{ID: "s", Input: registry.ProcessInput{Kind: registry.InputExternal}, Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "k"}}
	return &registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: times, Registration: r}}}
}

// TestTheRulesOfSchedules has for each rule rows and workers, and the jobs that follow. All
// schedules have a time at each full hour, and the first one that is not settled is 03:00.
func TestTheRulesOfSchedules(t *testing.T) {
	none, one := new(uint64(0)), new(uint64(1))
	for _, c := range []struct {
		name string
		now  string
		// began is when the leader did, by default long ago.
		began string
		// last is "runs", "waits" or the time when the last job ended, by default long ago.
		last string
		// by are those who live: workers who declare the schedule, and some who ask for jobs.
		by         string
		missed     *uint64
		overlap    registry.ScheduleOverlap
		change     func(*schedule)
		jobs, next string
		dropped    bool
	}{
		{name: "before its time there is no job", now: "02:59:59", by: "declare", next: "03:00:00"},
		{name: "at its time there is one", now: "03:00:00", by: "declare", jobs: "03:00:00", next: "04:00:00"},
		{name: "missed times are made up", now: "05:30:00", by: "declare", jobs: "03:00:00 04:00:00 05:00:00", next: "06:00:00"},
		{name: "as many as the schedule says", now: "05:30:00", by: "declare", missed: one, jobs: "05:00:00", next: "06:00:00"},
		{name: "or none", now: "05:30:00", by: "declare", missed: none, next: "06:00:00"},
		{name: "but a time that is a minute late was not missed", now: "05:01:00", by: "declare", missed: none, jobs: "05:00:00", next: "06:00:00"},
		{name: "skip: none beside the last one", now: "03:00:00", by: "declare", last: "runs", overlap: registry.OverlapSkip, next: "04:00:00"},
		{name: "skip: one of several", now: "05:30:00", by: "declare", overlap: registry.OverlapSkip, jobs: "05:00:00", next: "06:00:00"},
		{name: "wait: the time stays", now: "05:30:00", by: "declare", last: "runs", overlap: registry.OverlapWait, next: "03:00:00"},
		{name: "wait: then it has its job, and the others are missed times", now: "05:30:00", by: "declare", last: "05:29:50", missed: one, overlap: registry.OverlapWait, jobs: "03:00:00", next: "05:00:00"},

		{name: "nobody lives: one job waits", now: "05:30:00", jobs: "03:00:00", next: "04:00:00"},
		{name: "nobody lives, and one waits", now: "05:30:00", last: "waits", next: "03:00:00"},
		{name: "a release has dropped it", now: "05:30:00", by: "ask", next: "03:00:00", dropped: true},
		{name: "all workers have just stopped", now: "03:00:00", by: "last ask", jobs: "03:00:00", next: "04:00:00"},
		{name: "a release has dropped it, after the last time that it had", now: "03:00:40", by: "ask", jobs: "03:00:00", next: "04:00:00", dropped: true},

		{name: "a new leader is on time", now: "03:00:05", began: "03:00:04", jobs: "03:00:00", next: "04:00:00"},
		{name: "a new leader does not know whether missed times count", now: "05:30:00", began: "05:29:59", next: "03:00:00"},
		{name: "but the one that is on time does", now: "05:00:05", began: "05:00:04", jobs: "05:00:00", next: "03:00:00"},
		{name: "also if it had to wait", now: "05:01:10", began: "05:00:35", by: "declare", missed: none, jobs: "05:00:00", next: "06:00:00"},
		{name: "a declaration tells", now: "05:30:00", began: "05:29:59", by: "declare", jobs: "03:00:00 04:00:00 05:00:00", next: "06:00:00"},
		{name: "who asks for jobs does not", now: "05:30:00", began: "05:29:00", by: "new ask", next: "03:00:00"},

		{name: "another text comes after the job that is due", now: "03:00:05", by: "declare", change: redeclare("0 5 * * *"), jobs: "03:00:00", next: "05:00:00"},
		{name: "another text has the missed times", now: "05:30:00", by: "declare", change: redeclare("30 * * * *"), next: "03:30:00"},
		{name: "another text has no time that has passed", now: "02:45:00", by: "declare", change: redeclare("30 * * * *"), next: "03:30:00"},
		{name: "a pause comes after the job that is due", now: "03:00:05", by: "declare", change: pause, jobs: "03:00:00", next: "04:00:00"},
		{name: "another text comes after the job that has waited", now: "05:30:00", by: "declare", last: "05:29:59", missed: none, overlap: registry.OverlapWait, change: redeclare("0 9 * * *"), jobs: "03:00:00", next: "09:00:00"},
		{name: "and so does a pause", now: "05:30:00", by: "declare", last: "05:29:59", missed: none, overlap: registry.OverlapWait, change: pause, jobs: "03:00:00", next: "06:00:00"},
		{name: "nothing is made in a pause", now: "05:30:00", by: "declare", change: func(s *schedule) { pause(s); s.run() }, next: "03:00:00"},
		{name: "a resumed schedule goes on from the clock", now: "02:10:00", by: "declare", change: func(s *schedule) { pause(s); s.nowMs += 3 * 3_600_000; s.resume(); s.run() }, next: "06:00:00"},
		{name: "and makes up times before the pause", now: "04:10:00", by: "declare", change: func(s *schedule) { pause(s); s.nowMs += 3 * 3_600_000; s.resume(); s.run() }, jobs: "03:00:00 04:00:00", next: "08:00:00"},
		{name: "a pause that began while the clock was ahead ends now", now: "02:10:00", by: "declare", change: func(s *schedule) {
			pause(s)
			s.Paused.AtMs += 90 * 24 * 3_600_000
			s.run()
			s.resume()
			s.nowMs += 3_600_000
			s.run()
		}, jobs: "03:00:00", next: "04:00:00"},
		{name: "a full state makes no job, and the time waits", now: "03:00:05", by: "declare", change: func(s *schedule) { s.full = true; pause(s) }, next: "03:00:00"},
		{name: "without a pause there is nothing to resume", now: "05:30:00", by: "declare", change: (*schedule).resume, next: "03:00:00"},

		{name: "a time of a clock that was ahead is reckoned again", now: "01:10:00", by: "declare", change: (*schedule).run, next: "02:00:00"},
		{name: "a worker has submitted ahead", now: "05:30:00", change: func(s *schedule) { s.submitted.atMs = clock(t, "06:00:00"); redeclare("0 * * * *")(s) }, next: "06:00:00"},
		{name: "a worker has submitted until the weekend", now: "05:30:00", change: func(s *schedule) { s.submitted.atMs = clock(t, "04:00:00"); redeclare("0 * * * *")(s) }, next: "05:00:00"},
	} {
		t.Run(c.name, func(t *testing.T) {
			spec := specOf("0 * * * *")
			spec.Missed, spec.Overlap = c.missed, c.overlap
			row := fsm.Schedule{Key: registry.ScheduleKey{Name: "s", Kind: "k"}, Declared: spec, TTLMs: 30_000, Texts: []uint64{fsm.TextOf(spec)}, NextMs: clock(t, "03:00:00"), Version: 1}
			s := &schedule{Schedule: row, before: row, nowMs: clock(t, c.now), declared: fsm.TextOf(spec), lastEnded: c.last != "runs" && c.last != "waits", lastTaken: c.last != "waits"}
			if c.last != "" && s.lastEnded {
				s.lastEndedMs = clock(t, c.last)
			}
			s.beganMs = clock(t, c.began)
			switch c.by {
			case "declare":
				s.texts = map[uint64]uint64{s.declared: s.nowMs + 10_000}
			case "ask":
				s.asking, s.askedMs = true, s.nowMs
			case "new ask":
				s.asking, s.askingMs, s.askedMs = true, s.nowMs, s.nowMs
			case "last ask": // all workers have stopped since
				s.asking, s.askedMs, s.endMs = true, s.nowMs-40_000, s.nowMs-10_000
			}
			if c.change == nil {
				c.change = (*schedule).run
			}
			c.change(s)
			var jobs []string
			for _, job := range s.jobs {
				jobs = append(jobs, hands(job.atMs))
			}
			if got := strings.Join(jobs, " "); got != c.jobs || hands(s.NextMs) != c.next || s.Dropped != c.dropped {
				t.Errorf("jobs %q, next %s, dropped %v; want %q, %s and %v", got, hands(s.NextMs), s.Dropped, c.jobs, c.next, c.dropped)
			}
		})
	}
}

func redeclare(times string) func(*schedule) {
	return func(s *schedule) {
		spec := specOf(times)
		if err := s.declare(registry.ScheduleDeclaration{Spec: *spec, Worker: "w", TTLMs: 30_000}, fsm.TextOf(spec), len(s.texts) > 0); err != nil {
			panic(err)
		}
	}
}

func pause(s *schedule) { s.change(func() { s.Paused = &registry.Pause{AtMs: s.nowMs} }) }

// TestNoTimeIsLostOrHasTwoJobs tells random stories: workers come and go, leaders change, and
// people pause the schedule. In the end workers live, and each time outside of the pauses has
// one job.
func TestNoTimeIsLostOrHasTwoJobs(t *testing.T) {
	slowtest.Mark(t)
	for range 8 {
		seed := rand.Uint64()
		random := rand.New(rand.NewPCG(seed, 0))
		r, log := newTestRegistry(t)
		log.stamp = uint64(day.UnixMilli()) + random.Uint64N(3_600_000)
		var story []string
		tell := func(format string, args ...any) {
			story = append(story, hands(log.stamp)+" "+fmt.Sprintf(format, args...))
		}
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("seed %d: %v\n%s", seed, err, strings.Join(story, "\n"))
			}
		}
		spec, key := *specOf("0 * * * *"), registry.ScheduleKey{Name: "s", Kind: "k"}
		if random.IntN(2) == 0 {
			spec.Overlap = registry.OverlapWait
		}
		works := func() {
			must(r.DeclareSchedule(t.Context(), registry.ScheduleDeclaration{Spec: spec, Worker: "w", TTLMs: 90_000}))
			claims, err := r.ClaimNext(t.Context(), registry.ClaimNextRequest{Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, TTLMs: 1000, Limit: 100, Kinds: []string{"k"}})
			must(nil, err)
			for _, c := range claims {
				must(r.CompleteProcess(t.Context(), c.Record.ID, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil))
			}
		}
		works()
		first, pausedMs, live := log.stamp, uint64(0), true
		var want []string
		pass := func(ms uint64) {
			for end := log.stamp + ms; log.stamp < end; {
				step := min(end-log.stamp, 30_000)
				log.stamp += step
				if log.stamp/3_600_000 > (log.stamp-step)/3_600_000 && pausedMs == 0 {
					want = append(want, cron.JobID("s", time.UnixMilli(int64(log.stamp/3_600_000*3_600_000))))
				}
				if live {
					works()
				}
				must(r.RunSchedules(t.Context()))
			}
		}
		for range 12 {
			switch random.IntN(5) {
			case 0:
				tell("workers live: %v", !live)
				live = !live
			case 1:
				tell("another leader")
				r = NewRegistry(log, registry.TierDurable, new(countingReader))
			case 2:
				if pausedMs > 0 {
					tell("resume")
					must(r.ResumeSchedule(t.Context(), key))
					pausedMs = 0
				} else if random.IntN(2) == 0 {
					tell("pause")
					must(r.PauseSchedule(t.Context(), key, ""))
					pausedMs = log.stamp
				}
			}
			pass(random.Uint64N(2 * 3_600_000))
		}
		tell("the end")
		if pausedMs > 0 {
			must(r.ResumeSchedule(t.Context(), key))
			pausedMs = 0
		}
		live = true
		pass(10 * 60_000)
		var got []string
		list, err := r.ListProcesses(t.Context(), registry.ProcessListFilter{Status: registry.StatusAny, IDPrefix: "s-"}, registry.PageRequest{})
		must(nil, err)
		for _, p := range list.Items {
			got = append(got, p.ID)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d, from %s, overlap %v:\n%s\n got %s\nwant %s", seed, hands(first), spec.Overlap, strings.Join(story, "\n"), got, want)
		}
	}
}

type countingReader struct{ next byte }

func (r *countingReader) Read(p []byte) (int, error) {
	for i := range p {
		r.next++
		p[i] = r.next
	}
	return len(p), nil
}
