package fsm

import (
	"bytes"
	"encoding/gob"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	releases "github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

// A released program has left a file in testdata/released, which is never written
// again: log entries with the hashes of the states that they came to. docs/design/storage-formats.md
// says how to add that of the next release.
var recorded = flag.String("release", "", "record the logs of this program as those of the release `name`")

const releasedFolder = "testdata/released"

// ReleasedLog begins with an empty state.
type ReleasedLog []ReleasedEntry

// ReleasedEntry is one log entry and the state that it came to.
type ReleasedEntry struct {
	Index, Term uint64
	// Data is nil where raft used the index for itself.
	Data []byte
	// Hash is the state's, or its beginning where another entry follows.
	Hash []byte
	// Snapshot is the state as the program wrote it. Few entries have one.
	Snapshot []byte
}

// Apply applies the entry, or restores its snapshot, and returns the state's hash.
func (e *ReleasedEntry) apply(m *Machine, restore bool) ([]byte, error) {
	var err error
	switch {
	case restore:
		err = m.Restore(bytes.NewReader(e.Snapshot))
	case e.Data == nil:
		m.Skip(e.Index)
	default:
		_, err = m.Apply(e.Index, e.Term, e.Data)
	}
	if err != nil {
		return nil, err
	}
	hash, err := m.Snapshot().Hash()
	if err != nil {
		return nil, err
	}
	return hex.DecodeString(hash)
}

// replay applies the log from an entry on, whose snapshot it restores unless it is
// the first.
func (l ReleasedLog) replay(from int) error {
	m := NewMachine()
	for i := range l[from:] {
		e := &l[from+i]
		hash, err := e.apply(m, i == 0 && from > 0)
		if err != nil {
			return fmt.Errorf("entry %d: %w", e.Index, err)
		}
		if !bytes.HasPrefix(hash, e.Hash) {
			return fmt.Errorf("entry %d comes to the state %x, and came to %x", e.Index, hash, e.Hash)
		}
	}
	return m.CheckConsistency()
}

// TestStoredData_LogsReplayToTheSameStates replays each log from its beginning, and from
// each snapshot on.
// Covers G11.
func TestStoredData_LogsReplayToTheSameStates(t *testing.T) {
	slowtest.Mark(t)
	for _, r := range releases.All() {
		t.Run(r.Name(), func(t *testing.T) {
			logs := releasedLogs(t, r)
			entries, snapshots := 0, 0
			for number, log := range logs {
				for i, e := range log {
					if i > 0 && e.Snapshot == nil {
						continue
					}
					if err := log.replay(i); err != nil {
						t.Errorf("log %d from entry %d on: %v", number+1, e.Index, err)
					}
					snapshots++
				}
				entries += len(log)
			}
			t.Logf("%d logs, %d entries, replayed from %d places", len(logs), entries, snapshots)
		})
	}
}

// TestStoredData_LogsHaveEveryKindAndField: what is missing in them is not tested.
func TestStoredData_LogsHaveEveryKindAndField(t *testing.T) {
	for _, r := range releases.All() {
		t.Run(r.Name(), func(t *testing.T) { checkEveryKindAndField(t, r) })
	}
}

func checkEveryKindAndField(t *testing.T, r releases.Release) {
	written := map[string]bool{}
	for _, log := range releasedLogs(t, r) {
		for _, e := range log {
			noteEntry(t, e.Data, written)
		}
	}
	want := []string{"Command.Session", "Command.Life", "Command.Fence", "Command.Caller"}
	since := stored()
	for _, known := range kinds {
		body := reflect.TypeOf(known.body()).Elem()
		if known.format > r.Format {
			continue
		}
		want = append(want, body.Name())
		walkStored(body, func(name string, f reflect.StructField) {
			number, _, _ := strings.Cut(f.Tag.Get("codec"), ",")
			if since[fmt.Sprintln(name, number)] <= r.Format {
				want = append(want, name)
			}
		})
	}
	for _, what := range want {
		if !written[what] {
			t.Errorf("no log has %s", what)
		}
	}
}

// TestStoredData_GoldenFilesAreFrozen compares the files with those in each release's commit.
// The other golden tests would pass if the encoding and its files were changed together.
func TestStoredData_GoldenFilesAreFrozen(t *testing.T) {
	for _, r := range releases.All() {
		t.Run(r.Name(), func(t *testing.T) {
			source := releasetest.Checkout(t, r)
			for format := firstFormat; format <= r.Format; format++ {
				dir := filepath.Join("testdata", fmt.Sprintf("format-%d", format))
				released, today := readFiles(t, filepath.Join(source, "fsm", dir)), readFiles(t, dir)
				for name, text := range released {
					if got, ok := today[name]; !ok || got != text {
						t.Errorf("%s was changed or removed after release %s: restore it, and use a new format", filepath.Join(dir, name), r.Version)
					}
					delete(today, name)
				}
				delete(today, listOfStored) // 0.1.0 has none; later releases cover it
				for name := range today {
					t.Errorf("%s was added after release %s: use a new format", filepath.Join(dir, name), r.Version)
				}
			}
		})
	}
}

// readFiles returns the contents of the files in a directory, by name.
func readFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for _, entry := range entries {
		text, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		if err != nil {
			t.Fatal(err)
		}
		files[entry.Name()] = string(text)
	}
	return files
}

// noteEntry notes the kinds and the fields of an entry's commands.
func noteEntry(t testing.TB, data []byte, written map[string]bool) {
	if data == nil {
		return
	}
	entry, err := DecodeEntry(data)
	if err != nil {
		t.Fatal(err)
	}
	var note func([]Command)
	note = func(commands []Command) {
		for _, c := range commands {
			written[reflect.TypeOf(c.Body).Elem().Name()] = true
			noteFields(reflect.ValueOf(c.Body), written)
			for field, v := range reflect.ValueOf(c).Fields() {
				written["Command."+field.Name] = written["Command."+field.Name] || !v.IsZero()
			}
			if b, ok := c.Body.(*Batch); ok {
				note(b.commands)
			}
		}
	}
	note(entry.Commands)
}

// TestTheNextReleaseCanBeRecorded: otherwise that is noticed on its day.
func TestTheNextReleaseCanBeRecorded(t *testing.T) {
	if err := fullLog(t).replay(0); err != nil {
		t.Error(err)
	}
}

func releasedLogs(t testing.TB, r releases.Release) (logs []ReleasedLog) {
	t.Helper()
	file, err := os.Open(filepath.Join(releasedFolder, r.Name()+".logs"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	plain, err := zstd.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	if err := gob.NewDecoder(plain).Decode(&logs); err != nil {
		t.Fatalf("%s: %v", file.Name(), err)
	}
	return logs
}

// RecordRelease writes the file of a release, if one is to be recorded.
func RecordRelease(t testing.TB, logs []ReleasedLog) {
	t.Helper()
	if *recorded == "" || t.Failed() {
		return
	}
	logs = append(logs, fullLog(t))
	for _, log := range logs {
		m := NewMachine()
		for i := range log {
			hash, err := log[i].apply(m, false)
			if err != nil {
				t.Fatal(err)
			}
			log[i].Hash = hash[:4]
			// A restored state goes on as the other one would.
			if i == len(log)/2 {
				log[i].Snapshot = write(t, m.Snapshot())
			}
			if i == len(log)-1 {
				log[i].Hash = hash
			}
		}
	}
	path := filepath.Join(releasedFolder, *recorded+".logs")
	if _, err := os.Stat(path); err == nil {
		t.Fatalf("%s is there, and never written again", path)
	}
	var file bytes.Buffer
	compressed, err := zstd.NewWriter(&file, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithWindowSize(8<<20))
	if err == nil {
		err = errors.Join(gob.NewEncoder(compressed).Encode(logs), compressed.Close())
	}
	if err = errors.Join(err, os.MkdirAll(releasedFolder, 0o755), os.WriteFile(path, file.Bytes(), 0o644)); err != nil {
		t.Fatal(err)
	}
}

// fullLog has every kind and field: the entries of the golden state, and then the
// golden entries, twice, so that most find their process.
func fullLog(t testing.TB) ReleasedLog {
	r := goldenLaterState(t)
	golden := goldenEntries()
	for range 2 {
		for _, name := range slices.Sorted(maps.Keys(golden)) {
			for _, c := range golden[name].Commands {
				r.golden(c)
			}
		}
	}
	return r.log
}
