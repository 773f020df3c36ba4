package cron_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

// field is one of a crontab, and the values that it names. nil are all values.
type field struct {
	text   string
	values []int
}

func (f field) has(value int) bool { return f.values == nil || slices.Contains(f.values, value) }

// randomField makes a field with values from low to high.
func randomField(r *rand.Rand, low, high int) (f field) {
	a, b := low+r.IntN(high-low+1), low+r.IntN(high-low+1)
	a, b = min(a, b), max(a, b)
	step := 1
	switch r.IntN(6) {
	case 0, 1:
		return field{text: "*"}
	case 2:
		return field{strconv.Itoa(a), []int{a}}
	case 3:
		return field{fmt.Sprintf("%d,%d", a, b), []int{a, b}}
	case 4:
		f.text = fmt.Sprintf("%d-%d", a, b)
	default:
		step = 2 + r.IntN(high-low-2)
		a, b, f.text = low, high, fmt.Sprintf("*/%d", step)
	}
	for value := a; value <= b; value += step {
		f.values = append(f.values, value)
	}
	return f
}

// crontab are the five fields.
type crontab [5]field

func (c crontab) has(minute int64) bool {
	wall := time.Unix(60*minute, 0).UTC()
	day, weekday := c[2].has(wall.Day()), c[4].has(int(wall.Weekday()))
	if c[2].values != nil && c[4].values != nil {
		day = day || weekday // as cron has it: one of them is enough
	} else {
		day = day && weekday
	}
	return day && c[0].has(wall.Minute()) && c[1].has(wall.Hour()) && c[3].has(int(wall.Month()))
}

// slowTimes looks at the clock of a zone in each minute from one time to another.
func (c crontab) slowTimes(zone *time.Location, from, to time.Time) []time.Time {
	allHours := true
	for hour := range 24 {
		allHours = allHours && c[1].has(hour)
	}
	var found []int64
	shown := make(map[int64]bool)
	// What clocks show is a time too, as if they were in UTC. Both are minutes here.
	wallClock := func(minute int64) int64 {
		_, offset := time.Unix(60*minute, 0).In(zone).Zone()
		return minute + int64(offset)/60
	}
	minute := from.Unix() / 60
	for last := wallClock(minute - 1); minute <= to.Unix()/60; minute++ {
		wall := wallClock(minute)
		if c.has(wall) && (allHours || !shown[wall]) {
			found = append(found, minute)
		}
		for skipped := last + 1; skipped < wall; skipped++ {
			if c.has(skipped) {
				found = append(found, minute+skipped-last-1)
				break
			}
		}
		shown[wall], last = true, wall
	}
	slices.Sort(found)
	var all []time.Time
	for _, minute := range slices.Compact(found) {
		all = append(all, time.Unix(60*minute, 0))
	}
	return all
}

// changeOfClocks returns a time soon after clocks of a zone change, the first after another time, or that
// time if they do not within a year.
func changeOfClocks(zone *time.Location, after time.Time) time.Time {
	_, offset := after.In(zone).Zone()
	for at := after; at.Before(after.AddDate(1, 0, 0)); at = at.Add(12 * time.Hour) {
		if _, now := at.In(zone).Zone(); now != offset {
			return at
		}
	}
	return after
}

// TestTimesAreThoseThatClocksShow holds Next and Latest against slowTimes, mostly around
// changes of the clock.
func TestTimesAreThoseThatClocksShow(t *testing.T) {
	slowtest.Mark(t)
	seed := rand.Uint64()
	r := rand.New(rand.NewPCG(seed, 0))
	names := strings.Fields(`Europe/Berlin Europe/Dublin America/New_York America/St_Johns America/Sao_Paulo America/Havana America/Scoresbysund Africa/Casablanca Africa/Cairo
		Asia/Gaza Asia/Tehran Asia/Amman Asia/Kolkata Atlantic/Azores Australia/Lord_Howe Pacific/Chatham Pacific/Apia Pacific/Kwajalein Antarctica/Troll UTC`)
	for range 1000 {
		name := names[r.IntN(len(names))]
		zone, err := cron.Embedded().Load(name)
		if err != nil {
			t.Fatal(err)
		}
		middle := changeOfClocks(zone, time.Date(1975+r.IntN(65), time.Month(1+r.IntN(12)), 1+r.IntN(28), 0, 0, 0, 0, time.UTC))
		from, to := middle.Add(-36*time.Hour), middle.Add(36*time.Hour)
		c := crontab{randomField(r, 0, 59), randomField(r, 0, 23), randomField(r, 1, 31), randomField(r, 1, 12), randomField(r, 0, 6)}
		switch all := (field{text: "*"}); r.IntN(3) {
		case 0: // all days, so that more times are in the nights
			c[2], c[3], c[4] = all, all, all
		case 1: // all hours of some days, because a change at midnight repeats a part of another day
			c[1], c[2], c[3] = all, all, all
		}
		text := fmt.Sprintf("TZ=%s %s %s %s %s %s", name, c[0].text, c[1].text, c[2].text, c[3].text, c[4].text)
		// Clocks have to be looked at for longer, to know what they showed before.
		want := slices.DeleteFunc(c.slowTimes(zone, from.Add(-48*time.Hour), to), func(at time.Time) bool { return !at.After(from) || at.After(to) })
		parsed := mustParse(t, text)
		var got []time.Time
		for at := parsed.Next(from); !at.IsZero() && !at.After(to); at = parsed.Next(at) {
			got = append(got, at)
		}
		if !slices.EqualFunc(got, want, time.Time.Equal) {
			t.Fatalf("seed %d: %s from %s: Next tells\n%v, clocks show\n%v", seed, text, from, got, want)
		}
		got = parsed.Latest(to, len(want))
		slices.Reverse(got)
		if !slices.EqualFunc(got, want, time.Time.Equal) {
			t.Fatalf("seed %d: %s up to %s: Latest tells\n%v, clocks show\n%v", seed, text, to, got, want)
		}
		// A search can also start between two times.
		for i := 1; i < len(want); i++ {
			at := want[i-1].Add(time.Duration(r.Int64N(int64(want[i].Sub(want[i-1])))))
			next, latest := parsed.Next(at), parsed.Latest(at, 1)
			if !next.Equal(want[i]) || !slices.EqualFunc(latest, want[i-1:i], time.Time.Equal) {
				t.Fatalf("seed %d: %s: %s is between %v and %v, clocks show %v", seed, text, at, latest, next, want[i-1:i+1])
			}
		}
	}
}
