// Package cron evaluates cron expressions such as "TZ=Europe/Berlin 30 7 * * 1-5" and derives the
// IDs of scheduled jobs. The time zone database is embedded, so the times do not depend on the
// host.
//
// When daylight saving time ends, a repeated time fires only on its first occurrence, unless the
// expression matches every hour, in which case it fires both times. When it starts, the first of
// the nonexistent times is shifted by the length of the gap and the others are skipped. "@every
// 10m" counts elapsed minutes since the Unix epoch. See spec A30.
package cron

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/netresearch/go-cron"
)

// Times is a parsed cron expression. Its times are whole seconds after 1970, in UTC.
type Times struct {
	schedule cron.ScheduleWithPrev
	// minutes is true if all times are whole minutes.
	minutes bool
	// once is the zone in which a repeated time fires only once, or nil if it fires twice.
	once *time.Location
	// twice is the zone in which a repeated time fires twice, or nil.
	twice *time.Location
}

const parserOptions = cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.DowOrDom | cron.Descriptor | cron.AlignEvery

// The parser searches eight years ahead, the distance from 2096-02-29 to the next leap day.
var parser = cron.MustNewParser(parserOptions).WithMaxSearchYears(8)

// fields lists the crontab fields and their valid values.
var fields = [5]struct{ name, values string }{
	{"minute", "0 to 59"}, {"hour", "0 to 23"}, {"day of the month", "1 to 31"}, {"month", "1 to 12 or jan to dec"}, {"day of the week", "0 to 7 or sun to sat"},
}

const allHours = 1<<24 - 1

// Parse parses a cron expression with the embedded time zones. The error says what is wrong with it.
func Parse(text string) (Times, error) {
	return ParseIn(text, func(name string) (*time.Location, error) { return Embedded().Load(name) })
}

// ParseIn is like [Parse], but calls load for a time zone other than UTC.
func ParseIn(text string, load func(name string) (*time.Location, error)) (_ Times, err error) {
	name, text := cutZone(text)
	zone := time.UTC
	if name != "UTC" {
		zone, err = load(name)
	}
	if err == nil && !strings.HasPrefix(text, "@") {
		err = checkFields(strings.Fields(text))
	}
	if err != nil {
		return Times{}, err
	}
	parsed, err := parser.Parse(text)
	if err != nil {
		return Times{}, fmt.Errorf(`unknown descriptor %q: use @hourly, @daily, @weekly, @monthly, @yearly, or @every with an interval of at least a second, as in "@every 15m"`, text)
	}
	switch schedule := parsed.(type) {
	case cron.AlignedSchedule:
		return Times{schedule: schedule}, nil
	case cron.ConstantDelaySchedule:
		return Times{}, errors.New("unaligned intervals would differ between workers: use @every")
	case *cron.SpecSchedule:
		schedule.Location = zone
		t := Times{schedule: schedule, minutes: true}
		if schedule.Hour&allHours != allHours {
			t.once = zone
		} else {
			t.twice = zone
		}
		if !t.Next(time.Unix(0, 0)).IsZero() {
			return t, nil
		}
	}
	return Times{}, errors.New("the expression never matches")
}

// checkFields returns an error that names the invalid field.
func checkFields(given []string) error {
	if len(given) != len(fields) {
		return fmt.Errorf(`got %d fields, expected 5: minute, hour, day of the month, month and day of the week, as in "30 7 * * 1-5"`, len(given))
	}
	for i, f := range fields {
		one := []string{"*", "*", "*", "*", "*"}
		one[i] = given[i]
		text := strings.Join(one, " ")
		if _, err := parser.Parse(text); err == nil {
			continue
		}
		// A crontab accepts "*/90", and runs it every 60 minutes.
		if _, err := cron.MustNewParser(parserOptions | cron.LenientSteps).Parse(text); err == nil {
			return fmt.Errorf(`invalid %s %q: the step is so large that only the first value of its range matches: write that value, or use an interval such as "@every 90m"`, f.name, given[i])
		}
		return fmt.Errorf("invalid %s %q: use a number from %s, a range as in 1-5, a list as in 1,3, a step as in */2, or *", f.name, given[i], f.values)
	}
	return nil
}

// Next returns the first time after the given one, or the zero time if there is none.
func (t Times) Next(after time.Time) time.Time {
	for {
		if t.minutes {
			// Otherwise the library would test every second up to the next minute.
			after = after.Truncate(time.Minute).Add(59 * time.Second)
		}
		after = t.search(after.UTC())
		if !t.repeated(after) {
			return after
		}
	}
}

// search returns the library's next time. The library skips the rest of a day that does not match,
// and would miss it if clocks then go back to the day before, as from 00:01 to 23:01 in
// Newfoundland until 2010. A second search therefore starts at an imminent change of the clocks.
func (t Times) search(after time.Time) time.Time {
	next := t.schedule.Next(after)
	if t.twice == nil {
		return next
	}
	_, change := after.In(t.twice).ZoneBounds()
	imminent := change.After(after) && change.Sub(after) <= maxShift
	if imminent && (next.IsZero() || next.After(change)) {
		return t.schedule.Next(change.Add(-time.Second).UTC())
	}
	return next
}

// Latest returns the last n times up to and including upTo, newest first.
func (t Times) Latest(upTo time.Time, n int) []time.Time {
	var latest []time.Time
	// Prev excludes the second that it is given.
	at := upTo.UTC().Truncate(time.Second).Add(time.Second)
	for len(latest) < n {
		earlier := t.schedule.Prev(at)
		if earlier.Unix() <= 0 {
			break
		}
		// Prev also skips times in an hour that repeats at the end of a day. Next finds them.
		var found []time.Time
		for next := t.Next(earlier.Add(-time.Second)); !next.IsZero() && next.Before(at); next = t.Next(next) {
			found = append(found, next)
		}
		slices.Reverse(found)
		latest = append(latest, found...)
		at = earlier
	}
	return latest[:min(n, len(latest))]
}

// repeated reports whether at is the second occurrence of a local time that has already fired.
func (t Times) repeated(at time.Time) bool {
	if t.once == nil || at.IsZero() {
		return false
	}
	at = at.In(t.once)
	changed, _ := at.ZoneBounds()
	if changed.IsZero() {
		return false
	}
	_, before := changed.Add(-time.Second).Zone()
	_, now := at.Zone()
	return at.Before(changed.Add(time.Duration(before-now) * time.Second))
}

// idTime is the time layout in job IDs.
const idTime = "20060102T150405Z"

// JobID returns the ID of a schedule's job for a time, such as "nightly-20260131T030000Z".
func JobID(name string, at time.Time) string {
	return name + "-" + at.UTC().Format(idTime)
}

// TimeOf returns the scheduled time in a job ID, if the schedule could have created that ID.
func TimeOf(id, name string) (time.Time, bool) {
	text, ok := strings.CutPrefix(id, name+"-")
	at, err := time.Parse(idTime, text)
	// time.Parse also accepts other forms, such as fractional seconds.
	return at, ok && err == nil && JobID(name, at) == id
}
