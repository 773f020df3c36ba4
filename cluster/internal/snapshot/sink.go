package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/wal"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/fsync"
	"github.com/holdfast-registry/holdfast/internal/core/oserror"
	"github.com/holdfast-registry/holdfast/internal/core/simhook"
)

const (
	// syncBytes is how much of a snapshot is written between two syncs. With a single sync at the
	// end, the log's own syncs would queue behind gigabytes of dirty pages.
	syncBytes = 4 << 20
	// stateFile is the file to which Raft writes the content of a snapshot.
	stateFile = "state.bin"
)

// sink is a snapshot being written, either by the local state machine or by the leader. One from
// the leader is verified as it arrives, because Raft closes the sink, which deletes an older
// snapshot, before it finds out whether the new one can be restored.
type sink struct {
	raft.SnapshotSink
	store *Store
	// term and index identify the last entry in the snapshot.
	term, index uint64
	// local is set if this node is writing its own state.
	local bool
	// pipe feeds the verifier, which sets history and then sends its result to verified.
	pipe     *io.PipeWriter
	verified chan error
	history  fsm.History
	closed   bool
	// ended is set once the underlying sink has been closed or canceled.
	ended bool
	// unsynced is the number of bytes written since the last sync.
	unsynced int
}

// MarkLocal declares that a sink from [Store.Create] receives this node's own state, which needs no
// verification. It must be called before the first write, and ignores sinks of other stores.
func MarkLocal(to raft.SnapshotSink) {
	if s, ok := to.(*sink); ok {
		s.local = true
	}
}

// Write implements [io.Writer].
func (s *sink) Write(p []byte) (n int, err error) {
	if s.local {
		return s.write(p)
	}
	if s.pipe == nil {
		s.store.failpoint("snapshot.install.begin")
		s.beginVerification()
		if s.store.Failpoint != nil {
			if n, err = s.write(p[:len(p)/2]); err != nil {
				return n, err
			}
			s.store.failpoint("snapshot.install.middle")
		}
	}
	rest, err := s.write(p[n:])
	n += rest
	if err != nil {
		return n, err
	}
	if _, err := s.pipe.Write(p); err != nil {
		return n, fmt.Errorf("received snapshot is unreadable: %w", err)
	}
	return n, nil
}

func (s *sink) write(p []byte) (int, error) {
	n, err := s.SnapshotSink.Write(p)
	s.unsynced += n
	if err == nil && s.unsynced >= syncBytes {
		s.unsynced = 0
		err = s.sync()
	}
	if err != nil {
		s.store.OnFailure(err)
	}
	return n, err
}

// sync flushes what Raft has written so far. Raft does not expose its descriptor, but a sync covers
// the whole file through any descriptor.
func (s *sink) sync() error {
	file, err := os.OpenFile(filepath.Join(s.store.Path(s.ID())+TempSuffix, stateFile), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(fsync.File(file), file.Close())
}

func (s *sink) beginVerification() {
	read, write := io.Pipe()
	s.pipe, s.verified = write, make(chan error, 1)
	go func() {
		summary, err := fsm.SummarizeSnapshot(read)
		s.history = summary.History()
		read.CloseWithError(err)
		s.verified <- err
	}()
}

// Close implements [io.Closer]. It makes the snapshot permanent, unless verification fails.
func (s *sink) Close() error {
	if s.local || s.closed {
		return s.commit()
	}
	s.closed = true
	if s.pipe == nil {
		s.beginVerification()
	}
	s.pipe.Close()
	if err := <-s.verified; err != nil {
		return errors.Join(fmt.Errorf("received snapshot is unreadable: %w", err), s.SnapshotSink.Cancel())
	}
	if err := s.store.Accept(s.term, s.index, s.history); err != nil {
		s.ended = true
		return errors.Join(err, s.SnapshotSink.Cancel())
	}
	return s.commit()
}

// commit closes the underlying sink. Raft syncs the files and the parent directory, but not the
// snapshot's own directory. Without that sync, a power loss could drop the files after the log that
// they replace has been compacted.
func (s *sink) commit() error {
	if s.ended {
		return s.SnapshotSink.Close()
	}
	s.ended = true
	err := wal.SyncFolder(s.store.Path(s.ID()) + TempSuffix)
	if err != nil {
		err = errors.Join(err, s.SnapshotSink.Cancel())
	} else if err = simhook.Write(s.store.dir, Dir, s.closeFiles); err == nil {
		s.store.failpoint("snapshot.mark.before")
		err = s.store.RaiseHighWaterMark(s.index)
	}
	if err != nil {
		s.store.OnFailure(err)
	}
	return err
}

// closeFiles lets Raft put the snapshot in place, and delete the outdated ones. Windows cannot
// delete a snapshot that is being read, for example for a slow follower. Raft reports that as a
// failure of the new snapshot, and then overlooks the half-deleted one.
func (s *sink) closeFiles() error {
	err := s.SnapshotSink.Close()
	if runtime.GOOS != "windows" || err != nil && !oserror.Is(err, syscall.EBUSY) {
		return err
	}
	if _, statErr := os.Stat(s.store.Path(s.ID())); statErr != nil {
		return cmp.Or(err, statErr)
	}
	_ = s.store.RemoveOutdated() // the next snapshot tries again
	return nil
}

// Cancel implements [raft.SnapshotSink].
func (s *sink) Cancel() error {
	s.ended = true
	if s.pipe != nil && !s.closed {
		s.closed = true
		s.pipe.CloseWithError(errors.New("snapshot canceled"))
		<-s.verified
	}
	return s.SnapshotSink.Cancel()
}
