package wal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"sync"

	"github.com/hashicorp/raft"
)

// List stores the manifest, which records the segments that make up a log.
type List interface {
	// LoadLog returns the last saved manifest, or nil if there is none.
	LoadLog() ([]byte, error)
	// SaveLog atomically replaces the manifest, and is durable when it returns nil. After an error,
	// either the old or the new manifest may be stored.
	SaveLog([]byte) error
}

const (
	// fullBytes is the size at which the next append starts a new segment. Appends are never split,
	// so a segment may exceed it by one append.
	fullBytes = 16 << 20
	// growBytes is the unit in which a segment is preallocated.
	growBytes = 256 << 10
	// keptBuffer is the size of the largest append buffer that is reused.
	keptBuffer = 1 << 20
)

// Log is a [raft.LogStore] in a directory. It is safe for concurrent use, and readers and writers
// do not wait for each other's I/O.
type Log struct {
	dir  string
	list List
	full uint32

	// writing serializes writers and guards the following fields. marked is the last entry recorded
	// in the manifest.
	writing sync.Mutex
	buffer  []byte
	failed  error
	marked  uint64
	// rotating is set from a call of Rotate until a new segment begins.
	rotating bool

	// mu guards the following fields. Only the writer changes them.
	mu sync.RWMutex
	// first and last are the bounds of the log. Both are 0 for an empty log, which has no segments.
	first, last uint64
	files       []*file
}

var (
	_ raft.LogStore          = (*Log)(nil)
	_ raft.MonotonicLogStore = (*Log)(nil)
)

// Open opens the log in dir, creating it if necessary. The caller must ensure exclusive access.
func Open(dir string, list List) (*Log, error) {
	l, err := open(dir, list, os.O_RDWR)
	if err != nil {
		return nil, err
	}
	if err := l.settle(); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// OpenReadOnly opens a log for inspection, and writes nothing. Entries after the last acknowledged
// one may not survive a power loss.
func OpenReadOnly(dir string, list List) (*Log, error) {
	l, err := open(dir, list, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	l.failed = errors.New("log is open read-only")
	return l, nil
}

func open(dir string, list List, flag int) (_ *Log, err error) {
	l := &Log{dir: dir, list: list, full: fullBytes}
	listed, err := loadListing(list)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, l.Close())
		}
	}()
	for _, entry := range listed.Files {
		f, err := openFile(dir, entry, flag)
		if err != nil {
			return nil, err
		}
		l.files = append(l.files, f)
	}
	if len(l.files) == 0 {
		return l, nil
	}
	l.first, l.marked = listed.First, listed.Last
	last := l.files[len(l.files)-1]
	if l.last, err = last.readEnd(); err == nil && l.last < listed.Last {
		err = fmt.Errorf("%s is corrupt: it ends at entry %d, but entry %d was synced", last.f.Name(), l.last, listed.Last)
	}
	return l, err
}

// settle makes everything that was read durable, and clears the way for new appends.
func (l *Log) settle() error {
	if err := os.MkdirAll(l.dir, 0o750); err != nil {
		return err
	}
	if err := l.removeOthers(); err != nil {
		return err
	}
	if len(l.files) > 0 {
		if err := l.files[len(l.files)-1].settle(); err != nil {
			return err
		}
	}
	return SyncFolder(l.dir)
}

// removeOthers deletes unlisted segments, which a crash left before they were listed or deleted.
func (l *Log) removeOthers() error {
	entries, err := os.ReadDir(l.dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		path := filepath.Join(l.dir, entry.Name())
		if strings.HasSuffix(path, fileSuffix) && !slices.ContainsFunc(l.files, func(f *file) bool { return f.f.Name() == path }) {
			if err := os.Remove(path); err != nil {
				return err
			}
		}
	}
	return nil
}

// IsMonotonic implements [raft.MonotonicLogStore]. The log cannot have gaps, so Raft must empty it
// when it installs a snapshot.
func (l *Log) IsMonotonic() bool { return true }

// FirstIndex implements [raft.LogStore].
func (l *Log) FirstIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.first, nil
}

// LastIndex implements [raft.LogStore].
func (l *Log) LastIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.last, nil
}

// Segment describes one file of a [Log].
type Segment struct {
	// First and Last are its first and last entry. Those before [Log.FirstIndex] are compacted.
	First, Last uint64
	// Bytes is the size of the file.
	Bytes uint64
}

// Segments returns the files of the log, oldest first. It does no I/O.
func (l *Log) Segments() []Segment {
	l.mu.RLock()
	defer l.mu.RUnlock()
	segments := make([]Segment, len(l.files))
	last := l.last
	for i, f := range slices.Backward(l.files) {
		segments[i] = Segment{First: f.First, Last: last, Bytes: uint64(f.size.Load())}
		last = f.First - 1
	}
	return segments
}

// GetLog implements [raft.LogStore]. It returns [raft.ErrLogNotFound] for an index outside the log,
// and a different error for an unreadable entry.
func (l *Log) GetLog(index uint64, log *raft.Log) error {
	for {
		f, last := l.find(index)
		if f == nil {
			return raft.ErrLogNotFound
		}
		err := f.get(index, last, log)
		if err == nil {
			return nil
		}
		if now, _ := l.find(index); now == f {
			return err
		}
		// The file was removed meanwhile.
	}
}

// find returns the segment that holds an entry, and that segment's last live entry. It returns nil
// if the index is outside the log.
func (l *Log) find(index uint64) (f *file, last uint64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if index == 0 || index < l.first || index > l.last {
		return nil, 0
	}
	next := sort.Search(len(l.files), func(i int) bool { return l.files[i].First > index })
	if next == len(l.files) {
		return l.files[next-1], l.last
	}
	return l.files[next-1], l.files[next].First - 1
}

// StoreLog implements [raft.LogStore].
func (l *Log) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements [raft.LogStore]. The entries are durable when it returns nil. They must
// directly follow the last entry, unless the log is empty.
func (l *Log) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	return l.write(func() error {
		next := l.last + 1
		if l.last == 0 {
			next = max(1, logs[0].Index)
		}
		length := uint64(headerBytes)
		for i, log := range logs {
			if log.Index != next+uint64(i) {
				return fmt.Errorf("cannot append entry %d: the next index is %d", log.Index, next+uint64(i))
			}
			length += uint64(entryLength(log))
		}
		if length > maxFile-fullBytes {
			return fmt.Errorf("append of %d bytes exceeds the maximum segment size", length)
		}
		if len(l.files) == 0 || l.rotating || l.files[len(l.files)-1].end() >= l.full {
			return l.begin(next, logs)
		}
		return l.append(logs)
	})
}

// DeleteRange implements [raft.LogStore]. It removes a prefix or a suffix of the log, and rejects a
// range that would leave a gap.
func (l *Log) DeleteRange(first, last uint64) error {
	return l.write(func() error {
		switch {
		case l.last == 0 || last < l.first || first > l.last || first > last:
			return nil
		case first <= l.first && last >= l.last:
			return l.change(0, 0, nil)
		case first <= l.first:
			next := sort.Search(len(l.files), func(i int) bool { return l.files[i].First > last+1 })
			return l.change(last+1, l.last, l.files[next-1:])
		case last >= l.last:
			return l.begin(first, nil)
		}
		return fmt.Errorf("cannot remove entries %d to %d from the middle of the log, which holds %d to %d", first, last, l.first, l.last)
	})
}

// MarkEnd records the end of the log in the manifest, so that truncation while the log is closed,
// for example by an incomplete copy, is detected.
func (l *Log) MarkEnd() error {
	return l.write(func() error {
		if l.marked == l.last {
			return nil
		}
		return l.change(l.first, l.last, l.files)
	})
}

// write performs a change. After one failure, all later changes fail.
func (l *Log) write(do func() error) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.failed != nil {
		return fmt.Errorf("log is not writable: %w", l.failed)
	}
	l.failed = do()
	if cap(l.buffer) > keptBuffer {
		l.buffer = nil
	}
	return l.failed
}

// append adds entries to the last segment.
func (l *Log) append(logs []*raft.Log) error {
	f := l.files[len(l.files)-1]
	offsets := l.encode(l.buffer[:0], logs, f.end(), f.Seed)
	if err := f.write(l.buffer, f.end()); err != nil {
		return err
	}
	f.add(offsets)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last += uint64(len(logs))
	return nil
}

// encode appends entries to b, which will be written at offset at, and returns their end offsets.
func (l *Log) encode(b []byte, logs []*raft.Log, at, seed uint32) (offsets []uint32) {
	begin := at - uint32(len(b))
	for _, log := range logs {
		b = appendEntry(b, log, at, seed)
		offsets = append(offsets, begin+uint32(len(b)))
	}
	l.buffer = b
	return offsets
}

// begin starts a new segment that replaces everything from index first on.
func (l *Log) begin(first uint64, logs []*raft.Log) error {
	l.rotating = false
	f, header, err := createFile(l.dir, first)
	if err != nil {
		return err
	}
	f.offsets = append(f.offsets, l.encode(header, logs, headerBytes, f.Seed)...)
	err = f.write(l.buffer, 0)
	if err == nil {
		err = SyncFolder(l.dir)
	}
	if err != nil {
		return errors.Join(err, f.f.Close())
	}
	before := sort.Search(len(l.files), func(i int) bool { return l.files[i].First >= first })
	files := append(slices.Clone(l.files[:before]), f)
	return l.change(max(l.first, files[0].First), first+uint64(len(logs))-1, files)
}

// change saves the manifest, and deletes the segments that it does not list.
func (l *Log) change(first, last uint64, files []*file) error {
	if err := saveListing(l.list, first, last, files); err != nil {
		_, added := difference(l.files, files)
		return errors.Join(err, closeAll(added))
	}
	l.marked = last
	removed, _ := difference(l.files, files)
	l.mu.Lock()
	l.first, l.last, l.files = first, last, files
	l.mu.Unlock()
	err := closeAll(removed)
	for _, f := range removed {
		err = errors.Join(err, os.Remove(f.f.Name()))
	}
	return err
}

// difference returns the segments that are in only one of two lists.
func difference(old, next []*file) (removed, added []*file) {
	without := func(files, others []*file) []*file {
		// A long log has thousands of segments, and appends wait for this.
		excluded := make(map[*file]bool, len(others))
		for _, f := range others {
			excluded[f] = true
		}
		return slices.DeleteFunc(slices.Clone(files), func(f *file) bool { return excluded[f] })
	}
	return without(old, next), without(next, old)
}

func closeAll(files []*file) (err error) {
	for _, f := range files {
		err = errors.Join(err, f.f.Close())
	}
	return err
}

// Close closes the files.
func (l *Log) Close() error {
	l.writing.Lock()
	defer l.writing.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	return closeAll(l.files)
}
