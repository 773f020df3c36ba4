package cron

import (
	"archive/zip"
	"bytes"
	_ "embed"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"time"
)

// zoneinfo is IANA's Time Zone Database, version 2025c, which is in the public domain:
// https://www.iana.org/time-zones. The file is lib/time/zoneinfo.zip of Go 1.26.8; copy that
// of a newer Go when a government changes its clocks. The files of the machine are not read,
// since machines differ.
//
//go:embed zoneinfo.zip
var zoneinfo []byte

var zones = sync.OnceValues(func() (*zip.Reader, error) {
	return zip.NewReader(bytes.NewReader(zoneinfo), int64(len(zoneinfo)))
})

// cutZone takes the time zone off a text, as in "TZ=Europe/Berlin 0 3 * * *". Without one the
// zone is UTC.
func cutZone(text string) (*time.Location, string, error) {
	rest, ok := strings.CutPrefix(strings.TrimPrefix(text, "CRON_"), "TZ=")
	if !ok {
		return time.UTC, text, nil
	}
	name, rest, _ := strings.Cut(rest, " ")
	for _, quote := range []string{`"`, `'`} {
		if len(name) > 1 && strings.HasPrefix(name, quote) && strings.HasSuffix(name, quote) {
			name = name[1 : len(name)-1]
		}
	}
	zone, err := loadZone(name)
	return zone, strings.TrimSpace(rest), err
}

func loadZone(name string) (*time.Location, error) {
	if name == "Local" {
		return time.UTC, nil // as in the first version
	}
	archive, err := zones()
	if err != nil {
		return nil, err
	}
	data, err := fs.ReadFile(archive, name)
	if err != nil {
		return nil, fmt.Errorf("unknown time zone %q: use an IANA name, as in TZ=Europe/Berlin or TZ=UTC", name)
	}
	return time.LoadLocationFromTZData(name, data)
}

// Zone returns the time zone that a text with times names, UTC if it names none.
func Zone(text string) *time.Location {
	if zone, _, err := cutZone(strings.TrimSpace(text)); err == nil {
		return zone
	}
	return time.UTC
}
