package wal

import (
	"time"

	"github.com/hashicorp/raft"
)

// Rotate makes the next append start a new segment. Compaction deletes only whole segments, so the
// entries of a quiet log would otherwise stay on disk.
func (l *Log) Rotate() {
	l.writing.Lock()
	defer l.writing.Unlock()
	l.rotating = true
}

// Oldest returns when a leader appended the oldest entry that is still on disk, compacted or not. It
// returns the zero time if that is unknown.
func (l *Log) Oldest() time.Time {
	l.mu.RLock()
	files, last := l.files, l.last
	l.mu.RUnlock()
	for i, f := range files {
		end := last
		if i+1 < len(files) {
			end = files[i+1].First - 1
		}
		// The entry that bootstraps a cluster has no time.
		var entry raft.Log
		for index := f.First; index <= end && f.get(index, end, &entry) == nil; index++ {
			if !entry.AppendedAt.IsZero() {
				return entry.AppendedAt
			}
		}
	}
	return time.Time{}
}
