package cluster

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"go.opentelemetry.io/otel/trace"

	"github.com/holdfast-registry/holdfast/cluster/internal/raftfix"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// Peer is one of the first nodes of a cluster.
type Peer struct {
	ID string
	// Addr is where other nodes and clients reach it.
	Addr string
}

// Peers asks other nodes directly.
type Peers interface {
	// CurrentTerm asks a member for its raft term. The read barrier rests on it:
	// the answer must have been given after the call was made.
	CurrentTerm(ctx context.Context, id string) (uint64, error)
	// NodeStatus asks a member about itself.
	NodeStatus(ctx context.Context, id string) (registry.NodeStatus, error)
	// StateHash asks a member for the hash of its state at a checkpoint.
	StateHash(ctx context.Context, id string, index uint64) (string, error)
	// ReadIndex asks the leader for an index that is not below any write that
	// was acked before the call.
	ReadIndex(ctx context.Context, id string) (uint64, error)
	// Meet exchanges greetings with the node at an address, whatever cluster it
	// belongs to: see Identity.
	Meet(ctx context.Context, id, addr string) error
}

// Timing are the time-outs of raft. Zero values become the defaults.
type Timing struct {
	// Heartbeat is how long a follower waits for the leader before it stands
	// for election; Election how long an election may take.
	Heartbeat time.Duration
	Election  time.Duration
	// LeaderLease is how long a leader goes on without hearing from a quorum.
	LeaderLease time.Duration
	// Commit is how soon followers learn that the last entry was committed, if no
	// further one tells them: the leader says it every one or two of these.
	Commit time.Duration
}

// The defaults of Timing: a dead leader is replaced after a little more than a second,
// and a node that is busy for half a second is not taken for dead.
const (
	defaultHeartbeat   = time.Second
	defaultElection    = time.Second
	defaultLeaderLease = 500 * time.Millisecond
	// Events reach the clients of a follower later by this time. An idle cluster takes
	// 4 % of a processor with it, and 2 % with raft's own 50 ms.
	defaultCommit = 10 * time.Millisecond
)

// The defaults of the snapshot settings.
const (
	defaultSnapshotEntries  = 65_536
	defaultSnapshotInterval = 30 * time.Second
	// defaultTrailingLogs outlasts the transfer of a snapshot to a slow
	// follower, which would otherwise need another snapshot at its end: two
	// minutes of 1,000 entries a second. See Limits.TrailingBytes too.
	defaultTrailingLogs = 131_072
	// defaultSnapshotVerify is how often the kept snapshots are read through.
	defaultSnapshotVerify = time.Hour
)

// maxAppendEntries is how many entries a leader sends at a time.
const maxAppendEntries = 16

// never is the longest timeout that raft can take: it adds a random part of up to the same
// length.
const never = math.MaxInt64 / 2

// Config has the parts and settings of a node.
type Config struct {
	// ID is the node's id in the cluster; Addr is where others reach it, as it
	// stands in the raft configuration.
	ID   string
	Addr string
	// Founders are the first nodes of the cluster, this one included, the same on
	// all of them. Once there is a cluster they are only a hint where others are
	// found. A node that waits to be let in has none.
	Founders []Peer
	// FencingFloor is a number above which the fencing tokens go on: outside stores
	// may have seen greater ones than this cluster gave.
	FencingFloor uint64
	// CountFromOne makes revisions and fencing tokens of a new cluster begin at 1
	// and not above the numbers of earlier clusters. That is safe only if nobody has
	// stored numbers of an earlier one, as in tests.
	CountFromOne bool
	Storage      *Storage
	Transport    raft.Transport
	Peers        Peers
	Timing       Timing
	// SnapshotEntries is how many log entries may gather before a snapshot is written;
	// SnapshotInterval is how often the node counts them; TrailingLogs is how many
	// entries stay in the log although the snapshot has them.
	SnapshotEntries  uint64
	SnapshotInterval time.Duration
	TrailingLogs     uint64
	// SnapshotVerifyInterval is how often every kept snapshot is read through,
	// to find out about a rotten disk before the snapshot is needed.
	SnapshotVerifyInterval time.Duration
	// Limits tell when the watchdogs raise alarms.
	Limits Limits
	Clock  Clock
	Logger *slog.Logger
	// Fatal is called once, from any goroutine, when the node cannot go on:
	// its state may differ from the others' or its disk is gone. The program
	// should end, since nothing but a restart helps.
	Fatal func(error)
	// CertificateEnds, when set, tells when the node's certificate ends.
	CertificateEnds func() time.Time
	// Credentials, when set, returns the certificates of the node, and those that clients have
	// shown.
	Credentials func() registry.Credentials
	// Tracer, when set, gets the spans of writes.
	Tracer trace.Tracer
	// Version is the version of this program.
	Version string
	// ReadsFormat is the newest format that the node says it reads, by default
	// fsm.NewestFormat. A lower one keeps the cluster from raising its format, and
	// with it the way back to an older version open.
	ReadsFormat uint32

	// tick is the silence after which a tick is written, record how often the logs of
	// the members are recorded, retention how often the rules of retention are applied, queue
	// how many writes may wait to be proposed. Only tests set them.
	tick      time.Duration
	record    time.Duration
	retention time.Duration
	queue     int
}

func (c *Config) fill() error {
	switch {
	case c.ID == "":
		return errors.New("a node needs an id")
	case c.Addr == "":
		return errors.New("a node needs an address that others reach it at")
	case c.Storage == nil || c.Transport == nil || c.Peers == nil:
		return errors.New("a node needs storage, a transport and a way to ask its peers")
	}
	c.fillTunables()
	setDefault(&c.SnapshotVerifyInterval, defaultSnapshotVerify)
	setDefault(&c.ReadsFormat, fsm.NewestFormat)
	setDefault(&c.tick, tickInterval)
	setDefault(&c.record, recordInterval)
	setDefault(&c.retention, retentionInterval)
	setDefault(&c.queue, maxQueued)
	if c.Clock == nil {
		c.Clock = SystemClock()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Fatal == nil {
		c.Fatal = func(error) {}
	}
	return nil
}

// Defaults are the settings that zero values become.
func Defaults() (c Config) {
	c.fillTunables()
	return c
}

func (c *Config) fillTunables() {
	setDefault(&c.Timing.Heartbeat, defaultHeartbeat)
	setDefault(&c.Timing.Election, defaultElection)
	setDefault(&c.Timing.LeaderLease, defaultLeaderLease)
	setDefault(&c.Timing.Commit, defaultCommit)
	c.Limits.fill()
	setDefault(&c.SnapshotEntries, defaultSnapshotEntries)
	setDefault(&c.SnapshotInterval, defaultSnapshotInterval)
	setDefault(&c.TrailingLogs, defaultTrailingLogs)
}

func setDefault[T comparable](value *T, fallback T) {
	var zero T
	if *value == zero {
		*value = fallback
	}
}

func (c *Config) raftConfig() *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = raft.ServerID(c.ID)
	rc.HeartbeatTimeout = c.Timing.Heartbeat
	rc.ElectionTimeout = c.Timing.Election
	rc.LeaderLeaseTimeout = c.Timing.LeaderLease
	rc.CommitTimeout = c.Timing.Commit
	// Raft writes snapshots when it is told to, see watchLogSize. By itself a follower that
	// got a snapshot from the leader would write the same one again and again: raft subtracts
	// the snapshot's index from the log's last index, which is 0 in an empty log.
	rc.SnapshotInterval = never
	rc.TrailingLogs = c.TrailingLogs
	rc.Logger = RaftLogger(c.Logger.With("node", c.ID))
	// A batch is one raft entry already; more of them in one append would only
	// delay heartbeats.
	rc.MaxAppendEntries = maxAppendEntries
	return rc
}

func (c *Config) certificateEndsMs() uint64 {
	if c.CertificateEnds == nil {
		return 0
	}
	return uint64(c.CertificateEnds().UnixMilli())
}

// RaftLogger returns a logger for hashicorp/raft that writes to logger. It demotes routine and
// repeated messages to debug level.
func RaftLogger(logger *slog.Logger) hclog.Logger { return raftfix.NewLogger(logger) }
