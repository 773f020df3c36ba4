//go:build unix && slow

package e2e_test

import (
	"bytes"
	"database/sql"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
)

const markerPrefix = "erase_me_"

var markerPattern = regexp.MustCompile(markerPrefix + `(?:([a-z_]+)0)?`)

// marker returns personal data that names the place where it was put, so that a failure says what
// has survived. It is valid even as the name of a unit.
func marker(place string) string { return markerPrefix + place + "0" }

// markersIn returns the places of the markers in data, and "unknown" for a truncated or encoded one.
func markersIn(data []byte) (places []string) {
	for _, match := range markerPattern.FindAllSubmatch(data, -1) {
		if match[1] == nil {
			places = append(places, "unknown")
		} else {
			places = append(places, string(match[1]))
		}
	}
	encodings := []string{hex.EncodeToString([]byte(markerPrefix))}
	for offset := range 3 { // Base64 encodes groups of three bytes
		encodings = append(encodings, base64.StdEncoding.EncodeToString([]byte(markerPrefix[offset:offset+6])))
	}
	for _, encoded := range encodings {
		if bytes.Contains(data, []byte(encoded)) {
			places = append(places, "unknown")
		}
	}
	slices.Sort(places)
	return slices.Compact(places)
}

// sightings has the places of the markers that a search has found, by file or table.
type sightings map[string][]string

func (s sightings) search(name string, data []byte) {
	if places := markersIn(data); len(places) > 0 {
		s[name] = places
	}
}

// lacks returns those of the places that no file or table has.
func (s sightings) lacks(places ...string) []string {
	missing := slices.Clone(places)
	for _, found := range s {
		missing = slices.DeleteFunc(missing, func(place string) bool { return slices.Contains(found, place) })
	}
	return missing
}

// searchFiles searches every file below the roots. A running node may delete files meanwhile.
func searchFiles(t *testing.T, roots ...string) sightings {
	t.Helper()
	found := make(sightings)
	visit := func(path string, entry fs.DirEntry, err error) error {
		var data []byte
		if err == nil && !entry.IsDir() {
			data, err = os.ReadFile(path)
		}
		if errors.Is(err, fs.ErrNotExist) && !slices.Contains(roots, path) {
			return nil
		}
		found.search(path, decompressed(t, data))
		return err
	}
	for _, root := range roots {
		noError(t, filepath.WalkDir(root, visit))
	}
	return found
}

// decompressed returns the frames of a snapshot or backup, even a partial one, and any other file as it is.
func decompressed(t *testing.T, data []byte) []byte {
	t.Helper()
	const zstdMagic = "\x28\xb5\x2f\xfd"
	start := bytes.Index(data, []byte(zstdMagic))
	if start < 0 || !bytes.HasPrefix(data, []byte("HFSNAP")) {
		return data
	}
	reader, err := zstd.NewReader(bytes.NewReader(data[start:]), zstd.WithDecoderConcurrency(1))
	noError(t, err)
	defer reader.Close()
	frames, err := io.ReadAll(reader)
	if !errors.Is(err, io.ErrUnexpectedEOF) {
		noError(t, err)
	}
	return frames
}

// A searchedDatabase is the archive, or the application's database with the outbox.
type searchedDatabase struct {
	*sql.DB
	url string
}

func (d searchedDatabase) isSQLite() bool { return strings.HasPrefix(d.url, "sqlite:") }

// searchTables searches every column of every table.
func (d searchedDatabase) searchTables(t *testing.T) sightings {
	t.Helper()
	list := `SELECT tablename::text FROM pg_tables WHERE schemaname = 'public'`
	read := `SELECT whole::text FROM `
	if d.isSQLite() {
		list = `SELECT name FROM sqlite_schema WHERE type = 'table'`
		read = `SELECT * FROM `
	}
	found := make(sightings)
	for _, table := range queryRows(t, d.DB, list) {
		rows := queryRows(t, d.DB, read+`"`+table+`" AS whole`)
		found.search(table, []byte(strings.Join(rows, "\n")))
	}
	return found
}

func TestErasure_SearchFindsEncodedMarkers(t *testing.T) {
	for padding := range 3 {
		data := []byte(strings.Repeat(" ", padding) + marker("input"))
		for _, text := range []string{markerPrefix + "inp", hex.EncodeToString(data), base64.StdEncoding.EncodeToString(data)} {
			if len(markersIn([]byte(text))) == 0 {
				t.Errorf("no marker was found in %q", text)
			}
		}
	}
}
