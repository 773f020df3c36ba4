package snapshot

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// wrapped mimics the reader that Raft passes to the state machine.
type wrapped struct{ io.ReadCloser }

func (w wrapped) WrappedReadCloser() io.ReadCloser { return w.ReadCloser }

var _ raft.ReadCloserWrapper = wrapped{}

func TestSizeOf_OpenSnapshot(t *testing.T) {
	file := sizedFile{io.NopCloser(strings.NewReader("abc")), 3}
	if size := SizeOf(wrapped{file}); size != 3 {
		t.Errorf("size %d, want 3", size)
	}
	if size := SizeOf(strings.NewReader("abc")); size != 0 {
		t.Errorf("size %d of something else, want 0", size)
	}
}

// Disaster recovery writes a snapshot without a node, and so without a failure callback.
func TestStore_DiskErrorWithoutFailureCallback(t *testing.T) {
	dir := t.TempDir()
	store, err := NewStore(dir, raft.NewInmemStore())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, Dir)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, Dir), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := store.Create(raft.SnapshotVersionMax, 1, 1, raft.Configuration{}, 1, nil); err == nil {
		t.Error("a snapshot was created below a regular file")
	}
}

// On Windows, a file cannot be deleted while it is open.
func TestSink_OutdatedSnapshotIsBeingRead(t *testing.T) {
	store, err := NewStore(t.TempDir(), raft.NewInmemStore())
	if err != nil {
		t.Fatal(err)
	}
	store.OnFailure = func(err error) { t.Errorf("false disk alarm: %v", err) }
	take := func(index uint64) (id string) {
		sink, err := store.Create(raft.SnapshotVersionMax, index, 1, raft.Configuration{}, 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		MarkLocal(sink)
		if _, err := io.WriteString(sink, "state"); err != nil {
			t.Fatal(err)
		}
		if err := sink.Close(); err != nil {
			t.Fatal(err)
		}
		return sink.ID()
	}
	_, reader, err := store.Open(take(1))
	if err != nil {
		t.Fatal(err)
	}
	take(2)
	if newest := take(3); store.Newest() != newest {
		t.Errorf("the newest snapshot is %q, want %q", store.Newest(), newest)
	}
	if content, err := io.ReadAll(reader); string(content) != "state" {
		t.Errorf("the reader got %q, %v", content, err)
	}
	reader.Close()
	take(4)
	if all, err := store.All(); len(all) != Retained {
		t.Errorf("the directory has %v, %v; want %d snapshots", all, err, Retained)
	}
}
