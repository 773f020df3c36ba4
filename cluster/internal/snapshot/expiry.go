package snapshot

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"time"
)

// Oldest returns when the oldest snapshot on disk was begun, even if it is partial or unreadable. It
// returns the zero time if that is unknown.
func (s *Store) Oldest() (oldest time.Time) {
	entries, _ := os.ReadDir(s.dir) // the periodic verification reports an unreadable directory
	for _, entry := range entries {
		name := strings.TrimSuffix(entry.Name(), TempSuffix)
		ms, err := strconv.ParseInt(name[strings.LastIndex(name, "-")+1:], 10, 64)
		if _, _, ok := ParseName(name); !ok || err != nil {
			continue
		}
		if began := time.UnixMilli(ms); oldest.IsZero() || began.Before(oldest) {
			oldest = began
		}
	}
	return oldest
}

// RemoveOutdated deletes the outdated snapshots that Raft overlooks: those with unreadable metadata,
// and partial ones that a full disk has left.
func (s *Store) RemoveOutdated() error {
	entries, err := os.ReadDir(s.dir)
	for _, entry := range entries {
		term, index, ok := ParseName(entry.Name())
		if ok && s.Outdated(Info{ID: entry.Name(), Term: term, Index: index}) {
			err = errors.Join(err, os.RemoveAll(s.Path(entry.Name())))
		}
	}
	return err
}
