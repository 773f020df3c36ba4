//go:build unix

package snapshot

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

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
