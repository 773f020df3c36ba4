//go:build failpoints

package cluster

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

// failpoints reports whether this build supports fault injection.
const failpoints = true

// failpoint simulates a crash by killing the process if the named point is armed.
// HOLDFAST_FAILPOINT arms one point at startup. The file named by HOLDFAST_FAILPOINT_FILE arms one
// point per line, and can be changed while the node runs. A name prefixed with "hang " blocks the
// caller for as long as it is armed instead. See faultyStore for points that return errors, and
// lateTransport for points that delay messages.
//
//	snapshot.write.begin         a local snapshot is about to be written
//	snapshot.write.middle        it is partially written
//	snapshot.write.before_close  it is written, but not yet renamed into place
//	snapshot.write.after_close   it is in place, but the log is not yet compacted
//	snapshot.mark.before         any snapshot is in place, but the high-water mark is not raised
//	snapshot.send.end            the end of an outgoing snapshot is read, but not sent
//	snapshot.install.begin       a snapshot from the leader is about to be written
//	snapshot.install.middle      it is partially written
//	snapshot.install.before_swap it is in place and decoded, but the state is not yet replaced
//	snapshot.install.after       the state is replaced, but Raft does not know yet
//	start.drawn                  this start has a number, which no peer knows yet
//	start.asked                  the members have reported their records of this node
//	form.before                  this node is about to bootstrap a cluster
//	form.stored                  it has persisted its cluster ID
//	form.begun                   it has written the first log entry
//	form.told                    it has notified the other initial members
//	propose.before               a batch is about to be proposed
//	raft.append.before           Raft is waiting to append entries
//	log.append.before            entries are about to be written to the log
//	log.append.after             they are written, but a follower has not acknowledged them
//	store.sync.before            the log or the stable store is about to be written
//	store.sync.after             it is written, but not acknowledged
//	vote.before                  a vote is about to be written
//	vote.half                    Raft has written its term, but not its candidate
//	vote.after                   Raft has written both, but not responded
//	recover.prepared             the new files are complete, but not committed to
//	recover.decided              they are committed to, but none is in place
//	displaced.prepared           like recover.prepared, for a node whose log has diverged
//	recover.moved.raft.db        the old file is moved away; also applied.json, log, snapshots
//	recover.placed.raft.db       the new file is in place; likewise for the others
//	recover.kept                 the old files are in their final directory
func failpoint(name string) {
	for slices.Contains(armedFailpoints(), "hang "+name) {
		time.Sleep(10 * time.Millisecond) // poll the file for changes
	}
	if !slices.Contains(armedFailpoints(), name) {
		return
	}
	fmt.Fprintf(os.Stderr, "failpoint %s: this process kills itself\n", name)
	syscall.Kill(os.Getpid(), syscall.SIGKILL)
	select {}
}

func armedFailpoints() []string {
	text := os.Getenv("HOLDFAST_FAILPOINT")
	if path := os.Getenv("HOLDFAST_FAILPOINT_FILE"); path != "" {
		// A missing or unreadable file arms nothing.
		lines, _ := os.ReadFile(path)
		text = string(lines)
	}
	return strings.Split(strings.TrimSpace(text), "\n")
}

// testConfig applies the settings of multi-process tests. It offsets the wall clock by the duration
// in HOLDFAST_TEST_WALL_OFFSET, and by the duration in the file named by
// HOLDFAST_TEST_WALL_OFFSET_FILE, which is reread on every call. It also shortens the retention
// interval, and with it a new leader's grace period, so that rules fire between faults.
func testConfig(c *Config) {
	c.retention = min(c.retention, 100*time.Millisecond)
	c.Transport = newLateTransport(c.Transport)
	if text := os.Getenv("HOLDFAST_TEST_WALL_OFFSET"); text != "" {
		offset, err := time.ParseDuration(text)
		if err != nil {
			panic(err)
		}
		c.Clock = offsetClock{c.Clock, func() time.Duration { return offset }}
	}
	if path := os.Getenv("HOLDFAST_TEST_WALL_OFFSET_FILE"); path != "" {
		c.Clock = offsetClock{c.Clock, func() time.Duration {
			// A missing or partially written file means no offset.
			text, _ := os.ReadFile(path)
			offset, _ := time.ParseDuration(strings.TrimSpace(string(text)))
			return offset
		}}
	}
}

// offsetClock is a clock with a skewed wall time.
type offsetClock struct {
	Clock
	offset func() time.Duration
}

func (c offsetClock) WallMs() uint64 {
	return uint64(max(0, int64(c.Clock.WallMs())+c.offset().Milliseconds()))
}
