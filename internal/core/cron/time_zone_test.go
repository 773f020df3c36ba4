package cron_test

import (
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

func TestEmbeddedAndOriginalRules(t *testing.T) {
	from := time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	for zone, want := range map[string][2]int{
		"Europe/Berlin": {8, 8}, "America/Vancouver": {16, 17}, "Canada/Mountain": {15, 16}, "America/Havana": {13, 14}, "Africa/Casablanca": {9, 8},
	} {
		text := "TZ=" + zone + " 0 9 15 12 *"
		original, err := cron.ParseIn(text, cron.Embedded().LoadOriginal)
		if err != nil {
			t.Fatal(err)
		}
		if got := [2]int{mustParse(t, text).Next(from).Hour(), original.Next(from).Hour()}; got != want {
			t.Errorf("09:00 in %s is at these UTC hours by the embedded and the original rules: %d, want %d", zone, got, want)
		}
	}
}

func TestStoredRulesHaveTheOffsetsOfTheirZone(t *testing.T) {
	slowtest.Mark(t)
	for name := range cron.Embedded().Files {
		zone := cron.Zone("TZ=" + name)
		for _, year := range []int{1970, 2026, 2039} { // from 2038, most zones have only a recurring rule
			rules := cron.Rules(zone, year)
			stored, err := time.LoadLocationFromTZData(name, rules)
			if err != nil || len(rules) > 600 {
				t.Fatalf("%s in %d: %d bytes (%v)", name, year, len(rules), err)
			}
			for at := time.Date(year-1, 1, 1, 0, 0, 0, 0, time.UTC); at.Year() < year+10; at = at.Add(101 * time.Hour) {
				start, _ := at.In(zone).ZoneBounds()
				for _, at := range []time.Time{at, start, start.Add(-time.Second)} {
					_, got := at.In(stored).Zone()
					if _, want := at.In(zone).Zone(); got != want && at.UTC().Year() >= year-1 {
						t.Fatalf("%s at %s: offset %d, want %d", name, at.UTC(), got, want)
					}
				}
			}
		}
	}
}

func directory(files map[string]string) fstest.MapFS {
	dir := make(fstest.MapFS)
	for name, data := range files {
		dir[name] = &fstest.MapFile{Data: []byte(data)}
	}
	return dir
}

func TestReadZones(t *testing.T) {
	tokyo := string(cron.Embedded().Files["Asia/Tokyo"])
	zones, err := cron.ReadZones(directory(map[string]string{
		"tzdata.zi": "# version 2099b-rearguard\n", "Europe/Berlin": tokyo, "SECURITY": "text", "localtime": tokyo, "right/UTC": tokyo,
	}))
	if err != nil || zones.Version != "2099b" || len(zones.Files) != 1 {
		t.Fatalf("%+v (%v)", zones, err)
	}
	for name, want := range map[string]string{"Europe/Berlin": "JST", "Asia/Calcutta": "IST"} {
		if zone, err := zones.Load(name); err != nil || time.Unix(1e9, 0).In(zone).Format("MST") != want {
			t.Errorf("%s is not %s (%v)", name, want, err)
		}
	}
	for want, files := range map[string]map[string]string{
		"no tzdata.zi or +VERSION": {"+VERSION": "unknown", "Asia/Tokyo": tokyo},
		"no compiled time zones":   {"version": "2099a", "europe": "# source"},
		"Asia/Tokyo: malformed":    {"+VERSION": "2099a", "Asia/Tokyo": tokyo[:60]},
	} {
		if _, err := cron.ReadZones(directory(files)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func FuzzReadZones(f *testing.F) {
	f.Add("2099a\n", string(cron.Embedded().Files["Africa/Casablanca"]))
	f.Add("# version 2099a", string(cron.Rules(cron.Zone("TZ=Europe/Berlin"), 2026)))
	f.Fuzz(func(t *testing.T, version, file string) {
		zones, err := cron.ReadZones(directory(map[string]string{"+VERSION": version, "Zone": file}))
		if err != nil {
			return
		}
		zone, err := zones.Load("Zone")
		if err == nil {
			_, err = time.LoadLocationFromTZData("Zone", cron.Rules(zone, 2026))
		}
		if err != nil {
			t.Error(err)
		}
	})
}
