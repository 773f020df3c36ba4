package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/fsm"
)

const (
	// Dir is the subdirectory of the data directory that holds the snapshots.
	Dir = "snapshots"
	// TempSuffix marks the directory of a snapshot that has not been written completely.
	TempSuffix = ".tmp"
	// Retained is the number of snapshots kept on disk.
	Retained = 2
)

// Store is a [raft.SnapshotStore] with the safeguards described in the package comment. It is safe
// for concurrent use. Its exported fields must be set before Raft starts.
type Store struct {
	// OnFailure is called when a snapshot cannot be written to disk. It does nothing by default.
	OnFailure func(error)
	// OnUnreadable is called when Raft cannot open a snapshot, or misses the newest one because of its
	// metadata. It must not block or call the store, and does nothing by default.
	OnUnreadable func()
	// Accept may reject a snapshot from the leader, given its last entry and its history.
	Accept func(term, index uint64, history fsm.History) error
	// Failpoint is called at the crash points of the store. It is nil except in fault-injection builds.
	Failpoint func(name string)

	files *raft.FileSnapshotStore
	// all lists every snapshot in the directory, whereas files lists only the retained ones.
	all *raft.FileSnapshotStore
	dir string
	// marks stores the high-water mark; see keySnapshot.
	marks raft.StableStore

	mu         sync.Mutex
	unreadable map[string]bool
	// starting is set between Pin and Unpin. Raft then sees only the snapshot startFrom, or none if
	// startFrom is empty.
	starting  bool
	startFrom string
}

var _ raft.SnapshotStore = (*Store)(nil)

// NewStore opens the snapshots of the data directory dir. The high-water mark is stored in marks.
func NewStore(dir string, marks raft.StableStore) (*Store, error) {
	files, err := raft.NewFileSnapshotStoreWithLogger(dir, Retained, hclog.NewNullLogger())
	if err != nil {
		return nil, err
	}
	all, err := raft.NewFileSnapshotStoreWithLogger(dir, 1<<20, hclog.NewNullLogger())
	if err != nil {
		return nil, err
	}
	return &Store{
		OnFailure:    func(error) {},
		OnUnreadable: func() {},
		files:        files, all: all, dir: filepath.Join(dir, Dir), marks: marks, unreadable: make(map[string]bool),
	}, nil
}

// List implements [raft.SnapshotStore]. It returns the snapshots that Raft may use, newest first.
func (s *Store) List() ([]*raft.SnapshotMeta, error) {
	kept, metas, err := s.scan()
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(kept) > 0 && kept[0].Damage != nil && !s.unreadable[kept[0].ID] {
		s.OnUnreadable()
	}
	metas = slices.DeleteFunc(metas, func(meta *raft.SnapshotMeta) bool {
		return s.unreadable[meta.ID] || s.starting && meta.ID != s.startFrom
	})
	return metas[:min(len(metas), Retained)], nil
}

// Open implements [raft.SnapshotStore]. It reads the whole file once to check Raft's checksum.
// [SizeOf] returns the size of the result.
func (s *Store) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, file, err := s.files.Open(id)
	if err != nil {
		s.OnUnreadable()
		return nil, nil, err
	}
	return meta, sizedFile{file, meta.Size}, nil
}

// sizedFile is an open snapshot.
type sizedFile struct {
	io.ReadCloser
	size int64
}

// SizeOf returns the size in bytes of a snapshot returned by [Store.Open], or 0 for any other
// reader.
func SizeOf(r io.Reader) int64 {
	if wrapper, ok := r.(raft.ReadCloserWrapper); ok {
		r = wrapper.WrappedReadCloser()
	}
	if file, ok := r.(sizedFile); ok {
		return file.size
	}
	return 0
}

// Create implements [raft.SnapshotStore]. The snapshot is treated as coming from the leader unless
// the sink is passed to [MarkLocal].
func (s *Store) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration, configurationIndex uint64, transport raft.Transport) (raft.SnapshotSink, error) {
	file, err := s.files.Create(version, index, term, configuration, configurationIndex, transport)
	if err != nil {
		s.OnFailure(err)
		return nil, err
	}
	return &sink{SnapshotSink: file, store: s, term: term, index: index}, nil
}

// keySnapshot is the stable store key of the high-water mark. Without it, a node would look new if
// it lost its snapshots while its log was empty, as it is after installing a snapshot.
var keySnapshot = []byte("holdfast/snapshot")

// HighWaterMark returns the last index of the newest snapshot that this node ever had, or 0.
func (s *Store) HighWaterMark() (uint64, error) {
	index, err := s.marks.GetUint64(keySnapshot)
	if err != nil {
		return 0, fmt.Errorf("read snapshot high-water mark: %w", err)
	}
	return index, nil
}

// RaiseHighWaterMark records that a snapshot up to index is on disk. Raft compacts the log only
// after that, so a crash in between loses nothing.
func (s *Store) RaiseHighWaterMark(index uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if marked, err := s.HighWaterMark(); err != nil || marked >= index {
		return err
	}
	return s.marks.SetUint64(keySnapshot, index)
}

// Verify reads a whole snapshot, and checks Raft's file checksum and every frame. The frames are
// read through the reader that slow returns, which may throttle or report progress.
func (s *Store) Verify(info Info, slow func(io.Reader, int64) io.Reader) error {
	if info.Damage != nil {
		return info.Damage
	}
	meta, file, err := s.files.Open(info.ID)
	if err != nil {
		return err
	}
	defer file.Close()
	if meta.Size == 0 {
		return errors.New("snapshot is empty")
	}
	return fsm.VerifySnapshot(slow(file, meta.Size))
}

// Info describes a snapshot on disk, readable or not.
type Info struct {
	ID          string
	Term, Index uint64
	// Damage is set if Raft does not list the snapshot because its metadata is unreadable.
	Damage error
}

// Path returns the directory of a snapshot.
func (s *Store) Path(id string) string { return filepath.Join(s.dir, id) }

// All returns every snapshot on disk, newest first. That includes those with unreadable metadata,
// which Raft would skip as if they had never existed.
func (s *Store) All() ([]Info, error) {
	kept, _, err := s.scan()
	return kept, err
}

// scan returns the result of [Store.All], and the metadata that is readable.
func (s *Store) scan() ([]Info, []*raft.SnapshotMeta, error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, nil, err
	}
	metas, err := s.all.List()
	if err != nil {
		return nil, nil, err
	}
	var kept []Info
	for _, entry := range entries {
		if !entry.IsDir() || strings.HasSuffix(entry.Name(), TempSuffix) {
			continue
		}
		at := slices.IndexFunc(metas, func(meta *raft.SnapshotMeta) bool { return meta.ID == entry.Name() })
		if at >= 0 {
			kept = append(kept, Info{ID: metas[at].ID, Term: metas[at].Term, Index: metas[at].Index})
			continue
		}
		term, index, ok := ParseName(entry.Name())
		if !ok {
			continue
		}
		kept = append(kept, Info{ID: entry.Name(), Term: term, Index: index, Damage: errors.New("meta.json is unreadable")})
	}
	slices.SortFunc(kept, NewerFirst)
	return kept, metas, nil
}

// ParseName parses a snapshot name of Raft's form "term-index-milliseconds".
func ParseName(name string) (term, index uint64, ok bool) {
	parts := strings.Split(name, "-")
	if len(parts) != 3 {
		return 0, 0, false
	}
	term, errTerm := strconv.ParseUint(parts[0], 10, 64)
	index, errIndex := strconv.ParseUint(parts[1], 10, 64)
	return term, index, errTerm == nil && errIndex == nil
}

// RemoveUnfinished deletes the partial snapshots left by a crash, which Raft ignores but never
// deletes. It must not be called while a snapshot is being written.
func (s *Store) RemoveUnfinished() (removed []string, err error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), TempSuffix) {
			continue
		}
		if err := os.RemoveAll(s.Path(entry.Name())); err != nil {
			return removed, err
		}
		removed = append(removed, entry.Name())
	}
	return removed, nil
}

// Newest returns the ID of the newest snapshot that Raft may use, or "" if there is none.
func (s *Store) Newest() string {
	metas, err := s.List()
	if err != nil || len(metas) == 0 {
		return ""
	}
	return metas[0].ID
}

// Outdated reports whether at least [Retained] newer snapshots exist. If so, Raft has deleted the
// given one or is deleting it file by file.
func (s *Store) Outdated(snapshot Info) bool {
	metas, err := s.all.List()
	if err != nil {
		return false
	}
	newer := 0
	for _, meta := range metas {
		if NewerFirst(Info{ID: meta.ID, Term: meta.Term, Index: meta.Index}, snapshot) < 0 {
			newer++
		}
	}
	return newer >= Retained
}

// NewerFirst compares snapshots in the order in which Raft considers them.
func NewerFirst(a, b Info) int {
	return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index), cmp.Compare(b.ID, a.ID))
}

// Hide hides a snapshot from Raft. It returns false if the snapshot was already hidden.
func (s *Store) Hide(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unreadable[id] {
		return false
	}
	s.unreadable[id] = true
	return true
}

// Unhide undoes [Store.Hide], since a read error may be transient.
func (s *Store) Unhide(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.unreadable, id)
}

// Pin restricts Raft to one snapshot, or to none if id is empty, until [Store.Unpin].
func (s *Store) Pin(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.starting, s.startFrom = true, id
}

// Unpin lets Raft see all readable snapshots again.
func (s *Store) Unpin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.starting = false
}

// Pinned returns the ID that was passed to [Store.Pin], even after [Store.Unpin]. It must not be
// called concurrently with Pin.
func (s *Store) Pinned() string { return s.startFrom }

func (s *Store) failpoint(name string) {
	if s.Failpoint != nil {
		s.Failpoint(name)
	}
}
