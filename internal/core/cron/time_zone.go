package cron

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// archive is IANA's Time Zone Database (https://www.iana.org/time-zones), which is in the public
// domain, as compiled by Debian's tzdata package. internal/tools/tzdata writes it and describes its
// layout. The host's files are not read unless an operator asks for it, because hosts differ.
//
//go:embed zoneinfo.zip.gz
var archive []byte

// OriginalVersion is the version of the database in release 0.2.0, the first to store schedules.
const OriginalVersion = "2025c"

// Limits on a zoneinfo directory. IANA's has about 600 zones of at most 4 KiB.
const (
	maxZoneFiles = 2000
	maxZoneBytes = 64 << 10
)

// Zones is a version of the time zone database. It is safe for concurrent use.
type Zones struct {
	// Version is IANA's name for the version, such as "2026f". Later versions sort later.
	Version string
	// Files maps the name of each zone to its TZif file (RFC 8536).
	Files map[string][]byte
	// original has the file of [OriginalVersion] for each zone whose rules have changed since.
	original map[string][]byte
}

// Embedded returns the database that is built into the binary.
var Embedded = sync.OnceValue(func() *Zones {
	zones, err := unpack(archive)
	if err != nil {
		panic("the embedded time zone database is corrupt: " + err.Error())
	}
	return zones
})

// OpenArchive returns the files in an archive that has the layout of the embedded one.
func OpenArchive(data []byte) (*zip.Reader, error) {
	unzipped, err := gzip.NewReader(bytes.NewReader(data))
	if err == nil {
		data, err = io.ReadAll(unzipped)
	}
	if err != nil {
		return nil, err
	}
	return zip.NewReader(bytes.NewReader(data), int64(len(data)))
}

func unpack(data []byte) (*Zones, error) {
	files, err := OpenArchive(data)
	if err != nil {
		return nil, err
	}
	zones, err := ReadZones(files)
	if err != nil {
		return nil, err
	}
	zones.original = make(map[string][]byte)
	for _, file := range slices.Backward(files.File) { // sorted by version, so the oldest file stays
		if rest, ok := strings.CutPrefix(file.Name, "superseded/"); ok {
			data, err := fs.ReadFile(files, file.Name)
			if err != nil {
				return nil, err
			}
			_, name, _ := strings.Cut(rest, "/")
			zones.original[name] = data
		}
	}
	return zones, nil
}

// ReadZones reads a compiled zoneinfo directory such as /usr/share/zoneinfo. It reads all zones at
// once, so that a later update of the directory cannot mix two versions.
func ReadZones(dir fs.FS) (*Zones, error) {
	version, err := readVersion(dir)
	if err != nil {
		return nil, err
	}
	zones, seen := &Zones{Version: version, Files: make(map[string][]byte)}, 0
	err = fs.WalkDir(dir, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		seen++
		if seen > maxZoneFiles {
			return fmt.Errorf("it has more than %d files", maxZoneFiles)
		}
		// Zone names are capitalized, unlike "localtime", "posix", "right" and the tables.
		if name[0] < 'A' || name[0] > 'Z' {
			if entry.IsDir() {
				return fs.SkipDir
			}
			return nil
		}
		data, err := readStart(dir, name)
		if err != nil || !bytes.HasPrefix(data, []byte("TZif")) {
			return err
		}
		if _, err := time.LoadLocationFromTZData(name, data); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		zones.Files[name] = data
		return nil
	})
	if err == nil && len(zones.Files) == 0 {
		err = errors.New("it has no compiled time zones")
	}
	return zones, err
}

var versionLine = regexp.MustCompile(`^(?:# version )?(\d{4}[a-z]{1,4})\b`)

// readVersion looks for the version where Linux distributions, macOS and the BSDs record it.
func readVersion(dir fs.FS) (string, error) {
	if _, err := fs.Stat(dir, "."); err != nil {
		return "", errors.Unwrap(err) // without the path ".", which would be confusing
	}
	for _, name := range []string{"+VERSION", "tzdata.zi", "version"} {
		data, err := readStart(dir, name)
		if err != nil {
			return "", err
		}
		if match := versionLine.FindSubmatch(data); match != nil {
			return string(match[1]), nil
		}
	}
	return "", errors.New(`it has no tzdata.zi or +VERSION file that starts with a version such as "2026f"`)
}

// readStart returns up to maxZoneBytes of a regular file, and nothing if there is no such file.
func readStart(dir fs.FS, name string) ([]byte, error) {
	info, err := fs.Stat(dir, name)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !info.Mode().IsRegular() {
		return nil, nil
	}
	file, err := dir.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(io.LimitReader(file, maxZoneBytes))
}

// Load returns a zone. One that z lacks comes from the embedded database, because some
// distributions package the old names of zones separately.
func (z *Zones) Load(name string) (*time.Location, error) {
	data, ok := z.Files[name]
	if !ok {
		data, ok = Embedded().Files[name]
	}
	if !ok {
		return nil, fmt.Errorf("unknown time zone %q: use an IANA name, as in TZ=Europe/Berlin or TZ=UTC", name)
	}
	return time.LoadLocationFromTZData(name, data)
}

// LoadOriginal returns a zone with its rules in [OriginalVersion], or with those of z if it is
// newer than that.
func (z *Zones) LoadOriginal(name string) (*time.Location, error) {
	if data, ok := Embedded().original[name]; ok {
		return time.LoadLocationFromTZData(name, data)
	}
	if zone, err := Embedded().Load(name); err == nil {
		return zone, nil
	}
	return z.Load(name)
}

// cutZone splits "TZ=Europe/Berlin 0 3 * * *" into the name of the zone and the rest. The name is
// "UTC" if there is no prefix.
func cutZone(text string) (name, rest string) {
	text = strings.TrimSpace(text)
	rest, ok := strings.CutPrefix(strings.TrimPrefix(text, "CRON_"), "TZ=")
	if !ok {
		return "UTC", text
	}
	name, rest, _ = strings.Cut(rest, " ")
	for _, quote := range []string{`"`, `'`} {
		if len(name) > 1 && strings.HasPrefix(name, quote) && strings.HasSuffix(name, quote) {
			name = name[1 : len(name)-1]
		}
	}
	if name == "Local" { // stored schedules may have this name
		name = "UTC"
	}
	return name, strings.TrimSpace(rest)
}

// ZoneName returns the name of the time zone of a cron expression, or "" for UTC.
func ZoneName(text string) string {
	if name, _ := cutZone(text); name != "UTC" {
		return name
	}
	return ""
}

// Zone returns the embedded time zone that a cron expression names, or else UTC.
func Zone(text string) *time.Location {
	if name := ZoneName(text); name != "" {
		if zone, err := Embedded().Load(name); err == nil {
			return zone
		}
	}
	return time.UTC
}
