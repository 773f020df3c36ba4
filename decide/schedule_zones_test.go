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

// logWithZones is the log of a node that has its own time zone database.
type logWithZones struct {
	*testLog
	zones *cron.Zones
}

func (l logWithZones) TimeZones() *cron.Zones { return l.zones }

func (r *scheduleRig) newLeaderWith(zones *cron.Zones) {
	r.Registry = NewRegistry(logWithZones{r.log, zones}, registry.TierDurable, new(countingReader))
}

// zonesAt returns a database in which Test/Zone has a fixed offset.
func zonesAt(version string, offset time.Duration) *cron.Zones {
	return &cron.Zones{Version: version, Files: map[string][]byte{"Test/Zone": cron.Rules(time.FixedZone("", int(offset.Seconds())), 2026)}}
}

// originalZones returns a database with the rules that a zone has in a row of format 2.
func originalZones(t *testing.T, name string) *cron.Zones {
	zone, err := cron.Embedded().LoadOriginal(name)
	if err != nil {
		t.Fatal(err)
	}
	return &cron.Zones{Version: cron.OriginalVersion, Files: map[string][]byte{name: cron.Rules(zone, 2026)}}
}

func (r *scheduleRig) record() registry.ScheduleRecord {
	record, err := r.schedule(r.t.Context(), rigKey)
	r.must(nil, err)
	return record
}

// december returns a UTC time such as "15 16:30" in December 2026. By then, 09:00 had moved from
// 17:00 to 16:00 UTC in Vancouver, and from 08:00 to 09:00 UTC in Casablanca.
func december(t *testing.T, text string) time.Time {
	at, err := time.Parse("2006-01-02 15:04", "2026-12-"+text)
	if err != nil {
		t.Fatal(err)
	}
	return at
}

// TestUpgradeCorrectsStoredTimes starts with a schedule in format 2 on 14 December, and has the
// UTC times of its jobs until the end of the 16th.
func TestUpgradeCorrectsStoredTimes(t *testing.T) {
	const vancouver, casablanca = "TZ=America/Vancouver 0 9 * * *", "TZ=Africa/Casablanca 0 9 * * *"
	for _, c := range []struct{ name, times, events, want string }{
		{"a run moves to an earlier time", vancouver, "15 15:30 upgrade", "14 17:00, 15 16:00, 16 16:00"},
		{"a run whose new time has passed keeps its old one", vancouver, "15 16:30 upgrade", "14 17:00, 15 17:00, 16 16:00"},
		{"a run moves to a later time", casablanca, "15 07:30 upgrade", "14 08:00, 15 09:00, 16 09:00"},
		{"a run whose old time has passed is not repeated", casablanca, "15 08:30 upgrade", "14 08:00, 15 08:00, 16 09:00"},
		{"nor by a new leader", casablanca, "15 08:00 upgrade, 15 08:30 elect", "14 08:00, 15 08:00, 16 09:00"},
		{"nor after a change", casablanca, "15 08:00 upgrade, 15 08:30 set", "14 08:00, 15 08:00, 16 09:00"},
		{"nor after a pause", casablanca, "15 08:00 upgrade, 15 08:30 pause, 15 08:30 resume", "14 08:00, 15 08:00, 16 09:00"},
		{"adjacent hours lose no run", "TZ=America/Vancouver 0 9,10 * * *", "15 16:30 upgrade", "14 17:00, 14 18:00, 15 17:00, 15 18:00, 16 16:00, 16 17:00"},
		{"adjacent hours repeat no run", "TZ=Africa/Casablanca 0 9,10 * * *", "15 08:30 upgrade", "14 08:00, 14 09:00, 15 08:00, 15 09:00, 16 09:00, 16 10:00"},
		{"a paused schedule switches", vancouver, "14 20:00 pause, 15 10:00 upgrade, 16 15:30 resume", "14 17:00, 16 16:00"},
		{"missed runs keep their times", casablanca, "14 20:00 stop, 15 12:00 upgrade, 15 12:00 start", "14 08:00, 15 08:00, 16 09:00"},
		{"so do those before a pause", vancouver, "14 10:00 stop, 14 20:00 pause, 14 20:00 start, 15 10:00 upgrade, 16 10:00 resume", "14 17:00, 16 16:00"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := &scheduleRig{t: t, log: &testLog{machine: fsm.NewMachine(), stamp: uint64(december(t, "14 00:00").UnixMilli())}}
			r.log.apply(t, fsm.Command{Body: &fsm.Takeover{Proposer: "n1", ClusterID: "c"}})
			r.log.apply(t, fsm.Command{Body: &fsm.RaiseFormat{Format: 2}})
			r.newLeaderWith(originalZones(t, cron.ZoneName(c.times)))
			spec, running := *specOf(c.times), true
			r.declare(spec)
			actions := map[string]func(){
				"upgrade": func() {
					r.log.raiseFormat(t)
					r.newLeaderWith(cron.Embedded())
					if record := r.record(); record.TZData != cron.OriginalVersion || !strings.Contains(strings.Join(record.Warnings, ""), "outdated rules") {
						t.Errorf("before the switch: tzdata %s, warnings %q", record.TZData, record.Warnings)
					}
				},
				"elect": r.newLeader, "pause": r.pause, "resume": r.resume,
				"set":   func() { r.must(r.SetSchedule(t.Context(), spec)) },
				"stop":  func() { running = false },
				"start": func() { running = true },
			}
			for end := december(t, "17 00:00"); r.now().Before(end); r.pass(2 * quarter) {
				for event := range strings.SplitSeq(c.events, ", ") {
					if action, ok := strings.CutPrefix(event, r.now().Format("02 15:04 ")); ok {
						actions[action]()
					}
				}
				if running {
					r.declare(spec)
					r.run()
				}
			}
			var got []string
			for _, job := range r.newJobs() {
				at, _ := cron.TimeOf(job.ID, "s")
				got = append(got, at.Format("02 15:04"))
			}
			if strings.Join(got, ", ") != c.want {
				t.Errorf("jobs at %q, want %q", got, c.want)
			}
			if record := r.record(); record.TZData != cron.Embedded().Version || record.Warnings != nil {
				t.Errorf("tzdata %s, warnings %q", record.TZData, record.Warnings)
			}
		})
	}
}

func TestALeaderWithOlderZonesFollowsTheStoredRules(t *testing.T) {
	r := newScheduleRig(t, december(t, "14 00:00"))
	r.newLeaderWith(zonesAt("2099b", 2*time.Hour))
	r.must(r.SetSchedule(t.Context(), *specOf("TZ=Test/Zone 0 9 * * *")))
	for _, zones := range []*cron.Zones{zonesAt("2099a", 0), cron.Embedded()} { // which lacks the zone
		r.newLeaderWith(zones)
		r.work(false)
		r.pass(24 * time.Hour)
		r.run()
		r.pass(time.Minute)
		r.run()
		if record := r.record(); record.NextMs != uint64(r.now().Truncate(24*time.Hour).Add(7*time.Hour).UnixMilli()) || record.TZData != "2099b" {
			t.Errorf("with %s: next run at %s by %s", zones.Version, time.UnixMilli(int64(record.NextMs)).UTC(), record.TZData)
		}
	}
}

func TestRulesThatNeverAgreeAreAdoptedAtOnce(t *testing.T) {
	for _, times := range []string{"0 */2 * * *", "*/20 * * * *"} {
		r := newScheduleRig(t, december(t, "14 00:10"))
		r.newLeaderWith(zonesAt("2099a", 0))
		r.declare(*specOf("TZ=Test/Zone " + times))
		r.newLeaderWith(zonesAt("2099b", 150*time.Minute))
		r.run()
		if r.record().TZData != "2099b" {
			t.Errorf("%s: %+v", times, r.record())
		}
	}
}

func TestARunThatWasSubmittedInAdvanceGetsNoSecondJob(t *testing.T) {
	r := newScheduleRig(t, december(t, "14 00:00"))
	spec := *specOf("TZ=America/Vancouver 0 9 * * *")
	job := spec.Jobs[0].Registration
	job.ID = "s-20261214T170000Z"
	r.must(r.RegisterProcess(t.Context(), job))
	for end := december(t, "16 00:00"); r.now().Before(end); r.pass(2 * quarter) {
		r.declare(spec)
		r.run()
	}
	var got []string
	list, err := r.ListProcesses(t.Context(), registry.ProcessListFilter{IDPrefix: "s-"}, registry.PageRequest{})
	r.must(nil, err)
	for _, job := range list.Items {
		got = append(got, job.ID)
	}
	if !slices.Equal(got, []string{job.ID, "s-20261215T160000Z"}) {
		t.Errorf("jobs %q", got)
	}
}

// TestEachLocalTimeRunsOnceWhileZonesChange elects leaders with two versions of a zone at random,
// between outages, pauses and changes of the spec.
func TestEachLocalTimeRunsOnceWhileZonesChange(t *testing.T) {
	slowtest.Mark(t)
	for range 60 {
		seed := rand.Uint64()
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { tellZoneStory(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

func tellZoneStory(t *testing.T, random *rand.Rand) {
	shift := []time.Duration{time.Hour, -time.Hour, 2 * quarter, -2 * time.Hour}[random.IntN(4)]
	times := []string{"0 9 * * *", "0 9,10 * * *", "*/15 6-17 * * *", "30 */4 * * *", "0 23,0 * * 1-3"}[random.IntN(5)]
	offsets := map[string]time.Duration{"2099a": 0, "2099b": shift}
	spec := *specOf("TZ=Test/Zone " + times)
	spec.Missed = new(uint64(registry.MaxMissed))
	r := newScheduleRig(t, december(t, "14 03:05"))
	r.newLeaderWith(zonesAt("2099a", 0))
	r.declare(spec)

	// Local times are written as if they were in UTC, as they are in 2099a.
	runs, pausedAt := make(map[time.Time]int), make(map[time.Time]bool)
	step := func(act func()) {
		offset := offsets[r.record().TZData]
		act()
		for _, job := range r.newJobs() {
			at, _ := cron.TimeOf(job.ID, "s")
			runs[at.Add(offset)]++
		}
	}
	begin, paused := r.now(), false
	work := func() {
		step(func() { r.declare(spec) })
		step(r.run)
	}
	pass := func() {
		r.pass(quarter)
		pausedAt[r.now().Truncate(quarter)] = paused
	}
	for r.now().Sub(begin) < 72*time.Hour {
		switch n := random.IntN(60); {
		case n < 2:
			version := []string{"2099a", "2099b"}[n]
			r.newLeaderWith(zonesAt(version, offsets[version]))
		case n == 2 && !paused:
			step(r.pause)
			paused = true
		case n >= 3 && n < 9:
			step(r.resume)
			paused = false
		case n == 9:
			for range random.IntN(40) { // an outage
				pass()
			}
		case n == 10:
			spec.Jobs = slices.Clone(spec.Jobs)
			spec.Jobs[0].Registration.Policy.TotalMs += 3_600_000
		}
		work()
		pass()
	}
	step(r.resume)
	paused = false
	r.newLeaderWith(zonesAt("2099b", shift))
	for range 4 * 30 {
		work()
		pass()
	}
	if version := r.record().TZData; version != "2099b" {
		t.Errorf("%q, shifted by %s, still follows %s", times, shift, version)
	}
	local, _ := cron.Parse(times)
	for at := local.Next(begin.Add(3 * time.Hour)); r.now().Sub(at) > 3*time.Hour; at = local.Next(at) {
		// A run may be skipped if a pause covers its old or its new time, and must be if both.
		least, most := 1, 1
		if before, after := pausedAt[at], pausedAt[at.Add(-shift)]; before && after {
			least, most = 0, 0
		} else if before || after {
			least = 0
		}
		if runs[at] < least || runs[at] > most {
			t.Errorf("%q, shifted by %s: the local time %s ran %d times", times, shift, at.Format(time.DateTime), runs[at])
		}
	}
}
