package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/klauspost/compress/zstd"

	"github.com/holdfast-registry/holdfast/cluster/internal/snapshot"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

// folder is the data directory of a node that took a snapshot, took another three processes later,
// and then registered three more.
type folder struct {
	*testCluster
	// snapshots are the two, the newest first.
	snapshots []snapshot.Info
}

// registered are the processes of a folder. Snapshots are taken at c and f.
var registered = []string{"a", "b", "c", "d", "e", "f", "g", "h", "i"}

// newFolder creates a data directory with the given number of trailing log entries.
func newFolder(t *testing.T, trailing uint64) *folder {
	t.Helper()
	f := &folder{testCluster: newTestCluster(t, 1, func(config *Config) {
		config.TrailingLogs = trailing
		config.SnapshotVerifyInterval = 20 * time.Millisecond
	})}
	n := f.leader()
	for _, id := range registered {
		mustRegister(t, n, id)
		if id != "c" && id != "f" {
			continue
		}
		if err := n.TakeSnapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	kept, err := n.config.Storage.snapshots.All()
	if err != nil || len(kept) != 2 {
		t.Fatalf("%d snapshots (%v), want 2", len(kept), err)
	}
	f.snapshots = kept
	f.stop("n1")
	return f
}

func (f *folder) path(i int, file string) string {
	return filepath.Join(f.dir, "n1", snapshot.Dir, f.snapshots[i].ID, file)
}

// spoil flips a bit in the middle of a file.
func spoil(t *testing.T, path string) {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	data[len(data)/2] ^= 1
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// truncate empties a file.
func truncate(t *testing.T, path string) {
	t.Helper()
	if err := os.Truncate(path, 0); err != nil {
		t.Fatal(err)
	}
}

// cutLog removes a range of the log; to 0 means to its end.
func (f *folder) cutLog(from, to uint64) {
	f.t.Helper()
	storage, err := OpenStorage(filepath.Join(f.dir, "n1"), "n1")
	if err != nil {
		f.t.Fatal(err)
	}
	defer storage.Close()
	if to == 0 {
		if to, err = storage.LogStore.LastIndex(); err != nil {
			f.t.Fatal(err)
		}
	}
	if err := storage.LogStore.DeleteRange(from, to); err != nil {
		f.t.Fatal(err)
	}
}

// starts checks that the node starts with everything that was registered.
func (f *folder) starts() *Node {
	f.t.Helper()
	n, err := f.open("n1", f.peers)
	if err != nil {
		f.t.Fatalf("the node does not start: %v", err)
	}
	f.leader()
	for _, id := range registered {
		if _, err := n.GetProcess(f.t.Context(), id); err != nil {
			f.t.Errorf("process %s: %v", id, err)
		}
	}
	return n
}

// refuses checks that the node fails to start with the expected message.
func (f *folder) refuses(texts ...string) {
	f.t.Helper()
	before := f.listing()
	_, err := f.open("n1", f.peers)
	if err == nil {
		f.t.Fatal("the node starts although entries are missing")
	}
	for _, text := range append(texts, "remove n1 from the cluster") {
		if !strings.Contains(err.Error(), text) {
			f.t.Errorf("it does not say %q: %v", text, err)
		}
	}
	if after := f.listing(); after != before {
		f.t.Errorf("the folder changed from\n%s\nto\n%s", before, after)
	}
}

// listing shows the snapshots of the folder, sizes included.
func (f *folder) listing() string {
	var out strings.Builder
	err := filepath.WalkDir(filepath.Join(f.dir, "n1", snapshot.Dir), func(path string, entry os.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		fmt.Fprintln(&out, path, info.Size())
		return err
	})
	if err != nil {
		f.t.Fatal(err)
	}
	return out.String()
}

func TestStartCheck_AcceptsCompleteData(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	for name, c := range map[string]struct {
		spoil func(t *testing.T, f *folder)
		bad   float64
	}{
		"nothing is spoilt":              {func(*testing.T, *folder) {}, 0},
		"the newest snapshot rots":       {func(t *testing.T, f *folder) { spoil(t, f.path(0, "state.bin")) }, 1},
		"the newest snapshot is gone":    {func(t *testing.T, f *folder) { os.Remove(f.path(0, "state.bin")) }, 1},
		"the newest snapshot is empty":   {func(t *testing.T, f *folder) { truncate(t, f.path(0, "state.bin")) }, 1},
		"its description cannot be read": {func(t *testing.T, f *folder) { truncate(t, f.path(0, "meta.json")) }, 1},
		"both snapshots rot": {func(t *testing.T, f *folder) {
			spoil(t, f.path(0, "state.bin"))
			spoil(t, f.path(1, "state.bin"))
		}, 2},
		"both snapshots are gone": {func(t *testing.T, f *folder) { os.RemoveAll(filepath.Join(f.dir, "n1", snapshot.Dir)) }, 0},
		"the older snapshot rots": {func(t *testing.T, f *folder) { spoil(t, f.path(1, "state.bin")) }, 1},
	} {
		simulateSubtest(t, name, func(t *testing.T) {
			f := newFolder(t, 1000)
			c.spoil(t, f)
			n := f.starts()
			f.eventually("every bad snapshot raised an alarm", func() bool { return alarms(n, watchdogSnapshot) == c.bad })
			if c.bad == 0 {
				return
			}
			f.eventually("a new snapshot was taken", func() bool {
				metas, err := n.config.Storage.snapshots.List()
				return err == nil && len(metas) > 0 && metas[0].ID != f.snapshots[0].ID && metas[0].ID != f.snapshots[1].ID
			})
			f.stop("n1")
			f.starts()
		})
	}
}

// Covers G12.
func TestStartCheck_RejectsGap(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	simulateSubtest(t, "the log begins behind the snapshot that can be read", func(t *testing.T) {
		f := newFolder(t, 1)
		spoil(t, f.path(0, "state.bin"))
		f.refuses(f.snapshots[0].ID, "CRC mismatch", f.snapshots[1].ID, fmt.Sprintf("log entry %d is missing", f.snapshots[1].Index+1))
	})
	simulateSubtest(t, "the description of the newest snapshot cannot be read", func(t *testing.T) {
		f := newFolder(t, 1)
		truncate(t, f.path(0, "meta.json"))
		f.refuses(f.snapshots[0].ID, "meta.json is unreadable")
	})
	simulateSubtest(t, "no snapshot can be read and the log is compacted", func(t *testing.T) {
		f := newFolder(t, 1)
		spoil(t, f.path(0, "state.bin"))
		spoil(t, f.path(1, "state.bin"))
		f.refuses(f.snapshots[0].ID, f.snapshots[1].ID, "log entry 1 is missing")
	})
	simulateSubtest(t, "no description can be read and the log is empty", func(t *testing.T) {
		// On its own, Raft would start with an empty state.
		f := newFolder(t, 1)
		truncate(t, f.path(0, "meta.json"))
		truncate(t, f.path(1, "meta.json"))
		f.cutLog(1, 0)
		f.refuses("The log is empty")
	})
	simulateSubtest(t, "the log ends before the snapshot that cannot be read", func(t *testing.T) {
		// On its own, Raft would start from the older snapshot and skip the entries in between.
		f := newFolder(t, 1000)
		spoil(t, f.path(0, "state.bin"))
		f.cutLog(f.snapshots[1].Index+1, 0)
		f.refuses(f.snapshots[0].ID, fmt.Sprintf("log entry %d is missing", f.snapshots[1].Index+1))
	})
	simulateSubtest(t, "the log begins behind the snapshot", func(t *testing.T) {
		f := newFolder(t, 1000)
		f.cutLog(1, f.snapshots[0].Index+1)
		f.refuses(fmt.Sprintf("log entry %d is missing", f.snapshots[0].Index+1))
	})
	for name, log := range map[string]struct{ trailing, cutFrom uint64 }{
		"compacted": {trailing: 1},
		"empty":     {trailing: 1, cutFrom: 1},
		// Such entries stay when a leader sends a snapshot.
		"older": {trailing: 1000, cutFrom: 5},
	} {
		simulateSubtest(t, "the snapshots are gone and the log is "+name, func(t *testing.T) {
			f := newFolder(t, log.trailing)
			if log.cutFrom > 0 {
				f.cutLog(log.cutFrom, 0)
			}
			if err := os.RemoveAll(filepath.Join(f.dir, "n1", snapshot.Dir)); err != nil {
				t.Fatal(err)
			}
			f.refuses("snapshot is missing", "cannot start because log entry")
		})
	}
	simulateSubtest(t, "the newest snapshot is gone and the log is compacted", func(t *testing.T) {
		f := newFolder(t, 1)
		if err := os.RemoveAll(f.path(0, "")); err != nil {
			t.Fatal(err)
		}
		f.cutLog(1, 0)
		f.refuses("snapshot is missing", f.snapshots[1].ID)
	})
	simulateSubtest(t, "the file with the vote is empty", func(t *testing.T) {
		f := newFolder(t, 1000)
		truncate(t, filepath.Join(f.dir, "n1", stableFile))
		if _, err := f.open("n1", f.peers); err == nil || !strings.Contains(err.Error(), "lost its term and its vote") {
			t.Fatalf("%v, want a refusal", err)
		}
	})
}

func TestStartCheck_NewerSnapshotIsNotCorrupt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		f := newFolder(t, 1)
		for i := range f.snapshots {
			rewrite(t, f, i, func(state []byte) []byte { state[9] = 9; return state })
		}
		f.refuses("format 9, and this program reads up to", "run a version that can read them")
	})
}

// TestStartCheck_RaftCannotFallBackToOlderSnapshot gives a node a snapshot that passes verification but fails to
// restore.
func TestStartCheck_RaftCannotFallBackToOlderSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		f := newFolder(t, 1000)
		rewrite(t, f, 0, func(state []byte) []byte { return repeatLastFrame(t, state) })
		if _, err := f.open("n1", f.peers); err == nil || !strings.Contains(err.Error(), "comes twice") {
			t.Fatalf("%v, want a refusal that says what is wrong with the newest snapshot", err)
		}
	})
}

// repeatLastFrame makes a snapshot that has its last row twice.
func repeatLastFrame(t *testing.T, state []byte) []byte {
	t.Helper()
	decompressor, err := zstd.NewReader(bytes.NewReader(state[11:]))
	if err != nil {
		t.Fatal(err)
	}
	defer decompressor.Close()
	frames, err := io.ReadAll(decompressor)
	if err != nil {
		t.Fatal(err)
	}
	const headerBytes, endBytes = 5, 12
	last, count := 0, uint64(0)
	end := len(frames) - headerBytes - endBytes
	for at := 0; at < end; at += headerBytes + int(binary.BigEndian.Uint32(frames[at+1:])) {
		last = at
		count++
	}
	frames = append(frames[:end:end], frames[last:end]...)
	crc := crc32.Checksum(frames, crc32.MakeTable(crc32.Castagnoli))
	frames = append(frames, 255, 0, 0, 0, endBytes)
	frames = binary.BigEndian.AppendUint64(frames, count+1)
	frames = binary.BigEndian.AppendUint32(frames, crc)
	file := bytes.NewBuffer(bytes.Clone(state[:11]))
	compressor, err := zstd.NewWriter(file)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := compressor.Write(frames); err != nil {
		t.Fatal(err)
	}
	if err := compressor.Close(); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

// rewrite changes a snapshot in a way that raft's own checksum does not show.
func rewrite(t *testing.T, f *folder, i int, change func(state []byte) []byte) {
	t.Helper()
	state, err := os.ReadFile(f.path(i, "state.bin"))
	if err != nil {
		t.Fatal(err)
	}
	state = change(state)
	dir := t.TempDir()
	store, err := raft.NewFileSnapshotStore(dir, 1, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	sink, err := store.Create(1, f.snapshots[i].Index, f.snapshots[i].Term, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := sink.Write(state); err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"state.bin", "meta.json"} {
		data, err := os.ReadFile(filepath.Join(dir, snapshot.Dir, sink.ID(), file))
		if err != nil {
			t.Fatal(err)
		}
		data = []byte(strings.ReplaceAll(string(data), sink.ID(), f.snapshots[i].ID))
		if err := os.WriteFile(f.path(i, file), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestStartCheck_RemovesPartialSnapshots(t *testing.T) {
	simulate(t, func(t *testing.T) {
		f := newFolder(t, 1)
		leftover := filepath.Join(f.dir, "n1", snapshot.Dir, "7-99-1700000000000"+snapshot.TempSuffix)
		if err := os.MkdirAll(leftover, 0o750); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(leftover, "state.bin"), []byte("HFSNAP"), 0o600); err != nil {
			t.Fatal(err)
		}
		n := f.starts()
		if _, err := os.Stat(leftover); !os.IsNotExist(err) {
			t.Errorf("the leftover is still there (%v)", err)
		}
		if alarms(n, watchdogSnapshot) != 0 {
			t.Error("a leftover raised an alarm")
		}
	})
}
