package cluster

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/snapshot"
)

// startCheck verifies, before Raft starts, that the snapshots and the log together hold every entry
// that the node has acknowledged.
//
// On its own, Raft restores the newest snapshot that it can, skips those with unreadable metadata,
// and replays the log from there. It panics on a missing entry, and if the log ends before an
// unreadable snapshot, it silently starts without the entries in between. A node that has lost
// acknowledged entries would vote for leaders that lack them.
type startCheck struct {
	dir       string
	nodeID    string
	snapshots *snapshot.Store
	log       raft.LogStore
	logger    *slog.Logger
	// read, if set, is called for every log entry after the base snapshot.
	read func(*raft.Log)
}

// badSnapshot is an unreadable snapshot.
type badSnapshot struct {
	snapshot.Info
	err error
}

// run checks the data directory and pins the snapshot that Raft starts from. It returns the
// unreadable snapshots, and an error if Raft must not start.
func (c *startCheck) run() ([]badSnapshot, error) {
	removed, err := c.snapshots.RemoveUnfinished()
	if err != nil {
		return nil, fmt.Errorf("remove partial snapshots: %w", err)
	}
	if len(removed) > 0 {
		c.logger.Warn("removed partial snapshots left by an interrupted write", "folders", removed)
	}
	kept, err := c.snapshots.All()
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	base, bad := c.newestReadable(kept)
	for _, b := range bad {
		c.snapshots.Hide(b.ID)
		c.logger.Error("snapshot is unreadable", "file", c.snapshots.Path(b.ID), "index", b.Index, "error", b.err)
	}
	if err := c.checkReach(base, bad); err != nil {
		return nil, err
	}
	if len(bad) > 0 {
		c.logger.Warn("skipping unreadable snapshots; the log covers them, so no data is lost", "from_snapshot", base.ID, "from_index", base.Index)
	}
	c.snapshots.Pin(base.ID)
	// The node may have crashed between writing a snapshot and raising the high-water mark.
	return bad, c.snapshots.RaiseHighWaterMark(base.Index)
}

// newestReadable verifies snapshots, newest first, until it finds a readable one. If there is none,
// base is the zero value, which stands for the empty state.
func (c *startCheck) newestReadable(kept []snapshot.Info) (base snapshot.Info, bad []badSnapshot) {
	for _, info := range kept {
		err := c.snapshots.Verify(info, func(file io.Reader, size int64) io.Reader {
			return meteredReader{Reader: file, meter: newMeter(c.logger, nil, "verifying a snapshot", size)}
		})
		if err == nil {
			return info, bad
		}
		bad = append(bad, badSnapshot{info, err})
	}
	return snapshot.Info{}, bad
}

// checkReach checks that the log continues from base without a gap, at least as far as any snapshot
// reached.
func (c *startCheck) checkReach(base snapshot.Info, bad []badSnapshot) error {
	first, err := c.log.FirstIndex()
	if err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	last, err := c.log.LastIndex()
	if err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	marked, err := c.snapshots.HighWaterMark()
	if err != nil {
		return err
	}
	if marked > base.Index && (len(bad) == 0 || marked > bad[0].Index) {
		bad = append(bad, badSnapshot{snapshot.Info{Index: marked}, errors.New("snapshot is missing")})
	}
	reach, err := c.readLog(base.Index+1, max(last, base.Index))
	if err != nil {
		return err
	}
	if reach < last || slices.ContainsFunc(bad, func(b badSnapshot) bool { return b.Index > reach }) {
		return c.refusal(base, bad, first, last, reach+1)
	}
	if last < base.Index {
		// The node crashed after installing a snapshot, before Raft removed the log that it
		// replaced.
		return c.log.DeleteRange(first, last)
	}
	return nil
}

// readLog reads a range of entries and returns the last index before the first gap.
func (c *startCheck) readLog(from, to uint64) (reached uint64, err error) {
	begin := time.Now()
	var entry raft.Log
	for index := from; index <= to; index++ {
		switch err := c.log.GetLog(index, &entry); {
		case errors.Is(err, raft.ErrLogNotFound):
			return index - 1, nil
		case err != nil:
			return 0, fmt.Errorf("data directory %s: read log entry %d: %w. %s", c.dir, index, err, c.advice())
		}
		if c.read != nil {
			c.read(&entry)
		}
		if time.Since(begin) > progressInterval {
			begin = time.Now()
			c.logger.Info("reading the log", "entry", index, "first", from, "last", to, "percent", 100*(index-from)/(to-from+1))
		}
	}
	return to, nil
}

// refusal returns an error that says what is missing and what to do about it.
func (c *startCheck) refusal(base snapshot.Info, bad []badSnapshot, first, last, missing uint64) error {
	var text strings.Builder
	fmt.Fprintf(&text, "data directory %s: cannot start because log entry %d is missing. ", c.dir, missing)
	for _, b := range bad {
		fmt.Fprintf(&text, "Snapshot %s, up to entry %d, is unreadable: %v. ", c.snapshots.Path(b.ID), b.Index, b.err)
	}
	if base.ID != "" {
		fmt.Fprintf(&text, "The newest readable snapshot, %s, ends at entry %d. ", c.snapshots.Path(base.ID), base.Index)
	}
	if last == 0 {
		text.WriteString("The log is empty. ")
	} else {
		fmt.Fprintf(&text, "The log holds entries %d to %d. ", first, last)
	}
	text.WriteString(c.advice())
	return errors.New(text.String())
}

func (c *startCheck) advice() string {
	return fmt.Sprintf("Put back any files that were moved away, or run a version that can read them. Never restore an older copy of the directory: it lacks votes and writes that %s acknowledged. "+
		"Alternatively, if the cluster has a quorum without this node, remove %s from the cluster, set its directory aside, and rejoin with a new ID and an empty data directory", c.nodeID, c.nodeID)
}
