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

// A sync opens the file by its name, so one that was moved away shows when syncs happen.
func TestSink_SyncsAsItIsWritten(t *testing.T) {
	store, err := NewStore(t.TempDir(), raft.NewInmemStore())
	if err != nil {
		t.Fatal(err)
	}
	var failure error
	store.OnFailure = func(err error) { failure = err }
	sink, err := store.Create(raft.SnapshotVersionMax, 1, 1, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer sink.Cancel()
	MarkLocal(sink)
	half := make([]byte, syncBytes/2)
	for range 3 {
		if _, err := sink.Write(half); err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(store.Path(sink.ID())+TempSuffix, stateFile)
	if err := os.Rename(path, path+".moved"); err != nil {
		t.Fatal(err)
	}
	if _, err := sink.Write(half[1:]); err != nil {
		t.Fatalf("a sync came early: %v", err)
	}
	if _, err := sink.Write(half[:1]); err == nil || failure == nil {
		t.Errorf("the failed sync returned %v and reported %v", err, failure)
	}
}
