package cron

import (
	"fmt"
	"strings"

	"github.com/netresearch/go-cron"
)

// starBit is the bit with which go-cron marks a day field as unrestricted.
const starBit = 1 << 63

// Ambiguity explains how an expression means other days than it would in a crontab, and what to write
// instead. It returns "" if the days are the same, or if the expression is invalid.
//
// In Vixie cron and its descendants, a day must match both day fields if either starts with "*",
// even as in "*/2". Here it must if either contains a plain "*". Adopting their rule would move
// stored schedules.
func Ambiguity(text string) string {
	_, times := cutZone(text)
	given := strings.Fields(times)
	if len(given) != len(fields) || given[2] == "*" || given[4] == "*" {
		return ""
	}
	days := "0 0 " + given[2] + " * " + given[4]
	parsed, err := parser.Parse(days)
	ours, ok := parsed.(*cron.SpecSchedule)
	if err != nil || !ok {
		return ""
	}
	const everyDay, everyWeekday = 1<<32 - 2, 1<<7 - 1
	if ours.Dom&everyDay == everyDay && ours.Dow&everyWeekday == everyWeekday {
		return ""
	}
	both := (ours.Dom|ours.Dow)&starBit != 0
	spelledOut := strings.Fields(text) // with the zone
	last := len(spelledOut) - 1
	spelledOut[last-2], spelledOut[last] = spellOut(given[2], "1-31"), spellOut(given[4], "0-7")
	switch starts := strings.ContainsAny(given[2][:1]+given[4][:1], "*?"); {
	case starts && !both:
		return fmt.Sprintf("%q means the days that match either day field, but in a crontab both must match, because one starts with *: "+
			"if you mean either, write %q; if you mean both, set one field to * and check it in the job", text, strings.Join(spelledOut, " "))
	case both && !starts:
		return fmt.Sprintf("%q means the days that match both day fields, but in a crontab either is enough, because neither starts with *: "+
			"if you mean either, write %q; if you mean both, replace the list that contains * with a plain *", text, strings.Join(spelledOut, " "))
	}
	return ""
}

// spellOut replaces the wildcards of a field with the range that they stand for.
func spellOut(field, all string) string {
	return strings.NewReplacer("*", all, "?", all).Replace(field)
}
