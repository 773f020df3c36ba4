// Package cron reckons the times of schedules: those that a text such as
// "TZ=Europe/Berlin 30 7 * * 1-5" means, also in nights in which clocks change, and the ids
// of their jobs. All programs of one version come to the same result, because the time zones
// are built in.
//
// Where clocks go back, a time that comes twice counts the first time, unless the text names
// all hours: then it counts each time. Where they go forward, the first of the times that do
// not exist moves by the length of the gap, and the others are left out. "@every 10m" counts
// real minutes from 1970 on. Spec A30.
package cron

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/netresearch/go-cron"
)

// Times are the times of one text. All are whole seconds after 1970, in UTC.
type Times struct {
	schedule cron.ScheduleWithPrev
	// minutes: all times are whole minutes.
	minutes bool
	// once is the zone in which a time that comes twice counts once, nil if it counts twice.
	once *time.Location
}

// The parser looks for eight years ahead: so long it is from 2096-02-29 to the next one.
var parser = cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.DowOrDom | cron.Descriptor | cron.AlignEvery).WithMaxSearchYears(8)

// fields are those of a crontab, with their values.
var fields = [5]struct{ name, values string }{
	{"minute", "0 to 59"}, {"hour", "0 to 23"}, {"day of the month", "1 to 31"}, {"month", "1 to 12 or jan to dec"}, {"day of the week", "0 to 7 or sun to sat"},
}

const allHours = 1<<24 - 1

// Parse reads a text with times. The error says what is wrong with the text.
func Parse(text string) (Times, error) {
	zone, text, err := cutZone(strings.TrimSpace(text))
	if err == nil && !strings.HasPrefix(text, "@") {
		err = checkFields(strings.Fields(text))
	}
	if err != nil {
		return Times{}, err
	}
	parsed, err := parser.Parse(text)
	if err != nil {
		return Times{}, fmt.Errorf(`%q is unknown: write @hourly, @daily, @weekly, @monthly, @yearly, or @every and at least a second, as in "@every 15m"`, text)
	}
	switch schedule := parsed.(type) {
	case cron.AlignedSchedule:
		return Times{schedule: schedule}, nil
	case cron.ConstantDelaySchedule:
		return Times{}, errors.New("each worker would mean other times: write @every")
	case *cron.SpecSchedule:
		schedule.Location = zone
		t := Times{schedule: schedule, minutes: true}
		if schedule.Hour&allHours != allHours {
			t.once = zone
		}
		if !t.Next(time.Unix(0, 0)).IsZero() {
			return t, nil
		}
	}
	return Times{}, errors.New("there is no such time")
}

// checkFields names the field that is wrong.
func checkFields(given []string) error {
	if len(given) != len(fields) {
		return fmt.Errorf(`there are %d fields and not 5: minute, hour, day of the month, month and day of the week, as in "30 7 * * 1-5"`, len(given))
	}
	for i, f := range fields {
		one := []string{"*", "*", "*", "*", "*"}
		one[i] = given[i]
		if _, err := parser.Parse(strings.Join(one, " ")); err != nil {
			return fmt.Errorf("the %s is %q: write a number from %s, a range as in 1-5, a list as in 1,3, a step as in */2, or *", f.name, given[i], f.values)
		}
	}
	return nil
}

// Next returns the first time after another one, or zero if there is none.
func (t Times) Next(after time.Time) time.Time {
	for {
		if t.minutes {
			// Else the parser's schedule looks at each second up to the next minute.
			after = after.Truncate(time.Minute).Add(59 * time.Second)
		}
		after = t.schedule.Next(after.UTC())
		if !t.repeated(after) {
			return after
		}
	}
}

// Latest returns the latest n times up to a time, that time included: the newest first.
func (t Times) Latest(upTo time.Time, n int) []time.Time {
	var latest []time.Time
	// Prev leaves out the second that it is given.
	at := upTo.UTC().Truncate(time.Second).Add(time.Second)
	for len(latest) < n {
		earlier := t.schedule.Prev(at)
		if earlier.Unix() <= 0 {
			break
		}
		// Prev also leaves out times of an hour that clocks show twice at the end of a day.
		// Next has them.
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

// repeated reports whether clocks showed the same time before, and it counted then.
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

// idTime is how the id of a job tells its time.
const idTime = "20060102T150405Z"

// JobID returns the id of the job that a schedule makes for a time, as in
// "nightly-20260131T030000Z".
func JobID(name string, at time.Time) string {
	return name + "-" + at.UTC().Format(idTime)
}

// TimeOf returns the time of the job with this id, if the schedule could have made it.
func TimeOf(id, name string) (time.Time, bool) {
	text, ok := strings.CutPrefix(id, name+"-")
	at, err := time.Parse(idTime, text)
	// Parse takes some other forms too, such as parts of a second.
	return at, ok && err == nil && JobID(name, at) == id
}
