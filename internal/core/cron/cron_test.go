package cron_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
)

// mustParse reads a text with times.
func mustParse(t *testing.T, text string) cron.Times {
	t.Helper()
	parsed, err := cron.Parse(text)
	if err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	return parsed
}

// TestNightsInWhichClocksChange shows times as the clocks of the zone do.
func TestNightsInWhichClocksChange(t *testing.T) {
	for _, night := range []struct {
		zone, from, to string // from is not part of the night, to is
		want           map[string]string
	}{
		{"Europe/Berlin", "2026-10-25T01:00:00+02:00", "2026-10-25T03:00:00+01:00", map[string]string{
			"30 2 * * *":   "02:30CEST",
			"0 * * * *":    "02:00CEST 02:00CET 03:00CET",
			"*/15 * * * *": "01:15CEST 01:30CEST 01:45CEST 02:00CEST 02:15CEST 02:30CEST 02:45CEST 02:00CET 02:15CET 02:30CET 02:45CET 03:00CET",
			"@every 30m":   "01:30CEST 02:00CEST 02:30CEST 02:00CET 02:30CET 03:00CET",
		}},
		{"America/New_York", "2026-11-01T00:30:00-04:00", "2026-11-01T02:30:00-05:00", map[string]string{
			"30 2 * * *": "02:30EST", "30 1 * * *": "01:30EDT", "0 * * * *": "01:00EDT 01:00EST 02:00EST", "0 0-22 * * *": "01:00EDT 02:00EST",
		}},
		{"Europe/Berlin", "2026-03-29T00:59:00+01:00", "2026-03-29T03:30:00+02:00", map[string]string{
			"30 2 * * *": "03:30CEST", "0 * * * *": "01:00CET 03:00CEST", "*/15 * * * *": "01:00CET 01:15CET 01:30CET 01:45CET 03:00CEST 03:15CEST 03:30CEST", "0,30 2,3 * * *": "03:00CEST 03:30CEST",
		}},
		{"America/New_York", "2026-03-08T00:59:00-05:00", "2026-03-08T03:30:00-04:00", map[string]string{"30 2 * * *": "03:30EDT", "0 * * * *": "01:00EST 03:00EDT"}},
		{"Australia/Lord_Howe", "2026-04-05T00:59:00+11:00", "2026-04-05T02:30:00+10:30", map[string]string{
			"30 2 * * *": "02:30+1030", "45 1 * * *": "01:45+11", "0 * * * *": "01:00+11 02:00+1030",
		}},
		{"Australia/Lord_Howe", "2026-10-04T00:59:00+10:30", "2026-10-04T03:00:00+11:00", map[string]string{
			"30 2 * * *": "02:30+11", "15 2 * * *": "02:45+11", "0 * * * *": "01:00+1030 02:30+11 03:00+11",
		}},
		// Clocks went back from 00:01 to 23:01 of the day before, which was in another month in 2009.
		{"America/St_Johns", "1997-10-25T23:58:00-02:30", "1997-10-25T23:02:00-03:30", map[string]string{
			"* * * * 1-6": "23:59NDT 23:01NST 23:02NST", "* * * * 0": "00:00NDT", "* 23 * * 6": "23:59NDT",
		}},
		{"America/St_Johns", "2009-10-31T23:00:00-02:30", "2009-11-01T00:30:00-03:30", map[string]string{"30 * * 10 *": "23:30NDT 23:30NST"}},
		// Samoa had no 30 December in 2011.
		{"Pacific/Apia", "2011-12-29T02:00:00-10:00", "2011-12-31T04:00:00+14:00", map[string]string{"0 3 * * *": "03:00-10 03:00+14", "0 3 30 * *": "03:00+14"}},
	} {
		zone, err := cron.Embedded().Load(night.zone)
		if err != nil {
			t.Fatal(err)
		}
		from, _ := time.Parse(time.RFC3339, night.from)
		to, _ := time.Parse(time.RFC3339, night.to)
		for text, want := range night.want {
			var got []string
			for at := mustParse(t, "TZ="+night.zone+" "+text).Next(from); !at.After(to); at = mustParse(t, "TZ="+night.zone+" "+text).Next(at) {
				got = append(got, at.In(zone).Format("15:04MST"))
			}
			if joined := strings.Join(got, " "); joined != want {
				t.Errorf("%s %s, %s: %s, want %s", night.zone, night.from, text, joined, want)
			}
		}
	}
}

func TestWhatIsWrongWithATextIsNamed(t *testing.T) {
	for text, want := range map[string]string{
		"":                        "got 0 fields, expected 5",
		"0 3 * *":                 "got 4 fields, expected 5",
		"0 25 * * *":              `invalid hour "25": use a number from 0 to 23`,
		"0 3 * * mox":             `invalid day of the week "mox": use a number from 0 to 7 or sun to sat`,
		"TZ=Europe/Bonn 0 3 * *":  `unknown time zone "Europe/Bonn"`,
		"TZ=Europe 0 3 * * *":     `unknown time zone "Europe"`,
		"TZ=../UTC 0 3 * * *":     `unknown time zone "../UTC"`,
		"TZ=UTC TZ=UTC 0 3 * * *": "got 6 fields, expected 5",
		"0 3 30 2 *":              "the expression never matches",
		"*/60 * * * *":            `invalid minute "*/60": the step is so large`,
		"0 0 1 */12 *":            `invalid month "*/12": the step is so large`,
		"TZ=+VERSION 0 3 * * *":   `unknown time zone "+VERSION"`,
		"TZ= 0 3 * * *":           `unknown time zone ""`,
		"@reboot":                 `unknown descriptor "@reboot"`,
		"@manual":                 "the expression never matches",
		"@every 5":                `unknown descriptor "@every 5": use @hourly`,
		"@every 5ms":              `unknown descriptor "@every 5ms"`,
		"@every_start 5m":         "would differ between workers",
	} {
		if _, err := cron.Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func TestIDsTellTheTimeOfTheirJob(t *testing.T) {
	at := time.Date(2026, 1, 31, 4, 0, 0, 0, time.FixedZone("", 3600))
	if id := cron.JobID("nightly", at); id != "nightly-20260131T030000Z" {
		t.Error(id)
	} else if back, ok := cron.TimeOf(id, "nightly"); !ok || !back.Equal(at) {
		t.Error(back, ok)
	}
	for _, id := range []string{"nightly", "nightly-", "nightly-20260131T030000.5Z", "nightly-20260131T030000Z-mail", "nightly-20261331T030000Z", "other-20260131T030000Z"} {
		if back, ok := cron.TimeOf(id, "nightly"); ok {
			t.Error(id, back)
		}
	}
}

func TestTheLatestTimes(t *testing.T) {
	upTo := time.Date(2026, 1, 31, 3, 0, 0, 5, time.UTC)
	if got := fmt.Sprint(mustParse(t, "0 3 * * *").Latest(upTo, 2)); got != "[2026-01-31 03:00:00 +0000 UTC 2026-01-30 03:00:00 +0000 UTC]" {
		t.Error(got)
	}
	// Before 1970 there is none.
	if got := mustParse(t, "0 0 29 2 *").Latest(upTo, 1000); len(got) != 14 {
		t.Error(got)
	}
}
