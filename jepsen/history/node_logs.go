package history

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"time"
)

// Leader records that a node became leader, according to its log.
type Leader struct {
	Node string `json:"node"`
	Term uint64 `json:"term"`
	// AtNs is when the node began to serve.
	AtNs int64 `json:"at_ns"`
}

// Snapshot records that a node wrote a snapshot, according to its log. Bytes is the compressed
// size.
type Snapshot struct {
	Node   string `json:"node"`
	Bytes  uint64 `json:"bytes"`
	FromNs int64  `json:"from_ns"`
	ToNs   int64  `json:"to_ns"`
}

// FullLog is a Raft log segment that a node filled and rotated.
type FullLog struct {
	Node string `json:"node"`
	File string `json:"file"`
}

// OldBinary is an interval in which the upgrade nemesis ran a node with a binary that cannot read
// the cluster's format, to check that the node exits.
type OldBinary struct {
	Node   string `json:"node"`
	FromNs int64  `json:"from_ns"`
	ToNs   int64  `json:"to_ns"`
}

// Nodes has the facts taken from the nodes' logs and data directories.
type Nodes struct {
	Leaders   []Leader
	Snapshots []Snapshot
	FullLogs  []FullLog
	// OldBinaries come from the upgrade nemesis.
	OldBinaries []OldBinary
}

// The log lines that the harness reads. The upgrade nemesis also runs the previous release, so
// these patterns must match its wording too.
var (
	serves        = regexp.MustCompile(`^time=(\S+) .*msg="serving as leader" node=(\S+) term=(\d+)`)
	wroteSnapshot = regexp.MustCompile(`^time=(\S+) .*msg="wrote a snapshot" node=(\S+) .*bytes=(\d+) took=(\S+)`)
)

// NodeLog records every leadership and snapshot in a node's log file.
func (r *Recorder) NodeLog(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, 1<<20)
	for number := 1; lines.Scan(); number++ {
		if err := r.logLine(lines.Text()); err != nil {
			return fmt.Errorf("%s, line %d: %w", path, number, err)
		}
	}
	return lines.Err()
}

func (r *Recorder) logLine(text string) error {
	if found := serves.FindStringSubmatch(text); found != nil {
		atNs, badTime := r.sinceBeginning(found[1])
		term, badTerm := strconv.ParseUint(found[3], 10, 64)
		r.nodes(line{Type: typeLeader, Leader: &Leader{Node: found[2], Term: term, AtNs: atNs}})
		return errors.Join(badTime, badTerm)
	}
	if found := wroteSnapshot.FindStringSubmatch(text); found != nil {
		atNs, badTime := r.sinceBeginning(found[1])
		bytes, badSize := strconv.ParseUint(found[3], 10, 64)
		took, badLength := time.ParseDuration(found[4])
		r.nodes(line{Type: typeSnapshot, Snapshot: &Snapshot{Node: found[2], Bytes: bytes, FromNs: atNs - took.Nanoseconds(), ToNs: atNs}})
		return errors.Join(badTime, badSize, badLength)
	}
	return nil
}

func (r *Recorder) sinceBeginning(stamp string) (ns int64, err error) {
	at, err := time.Parse(time.RFC3339, stamp)
	return at.Sub(r.began).Nanoseconds(), err
}

// FullLog records a filled log segment.
func (r *Recorder) FullLog(f FullLog) { r.nodes(line{Type: typeFullLog, FullLog: &f}) }

// OldBinary records that a node ran with a binary that is too old.
func (r *Recorder) OldBinary(b OldBinary) { r.nodes(line{Type: typeOldBinary, OldBinary: &b}) }

func (r *Recorder) nodes(l line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l.AtNs = r.NowNs()
	r.write(l, r.history.Nodes.add(&l))
}

func (n *Nodes) add(l *line) error {
	switch {
	case l.Type == typeLeader && l.Leader != nil:
		n.Leaders = append(n.Leaders, *l.Leader)
	case l.Type == typeSnapshot && l.Snapshot != nil:
		n.Snapshots = append(n.Snapshots, *l.Snapshot)
	case l.Type == typeFullLog && l.FullLog != nil:
		n.FullLogs = append(n.FullLogs, *l.FullLog)
	case l.Type == typeOldBinary && l.OldBinary != nil:
		n.OldBinaries = append(n.OldBinaries, *l.OldBinary)
	default:
		return fmt.Errorf("line of type %q has no payload", l.Type)
	}
	return nil
}
