package snapshot

import (
	"io"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// wrapped mimics the reader that Raft passes to the state machine.
type wrapped struct{ io.ReadCloser }

func (w wrapped) WrappedReadCloser() io.ReadCloser { return w.ReadCloser }

var _ raft.ReadCloserWrapper = wrapped{}

func TestTheSizeOfASnapshotIsKnownToItsReader(t *testing.T) {
	file := sizedFile{io.NopCloser(strings.NewReader("abc")), 3}
	if size := SizeOf(wrapped{file}); size != 3 {
		t.Errorf("size %d, want 3", size)
	}
	if size := SizeOf(strings.NewReader("abc")); size != 0 {
		t.Errorf("size %d of something else, want 0", size)
	}
}
