package cluster

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/cluster/internal/raftfix"
	"github.com/holdfast-registry/holdfast/cluster/internal/watchhub"
	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// Node is one member of a cluster. It implements [registry.Registry] and [registry.Admin], and is
// safe for concurrent use. On a follower, calls that require the leader fail with NotLeader or
// NoLeader.
type Node struct {
	*decide.Registry

	config   Config
	notices  *raftfix.CommitNotifier
	logger   *slog.Logger
	raft     *raft.Raft
	replica  *replica
	identity *Identity
	log      *watchedLog
	metrics  *metrics
	alarms   *keptAlarms

	// leadership is set while this node serves as leader.
	leadership  atomic.Pointer[leadership]
	handingOver atomic.Bool
	// changingMembers serializes membership changes and format upgrades.
	changingMembers sync.Mutex
	// unheard holds the error of the last failed handshake, by node ID.
	unheard sync.Map
	// initLeavesOut lists the peers that a `cluster init` in progress excludes.
	initLeavesOut atomic.Pointer[[]string]
	// backups is the number of backups in progress. backedUpMs is when the last one completed, or
	// 0.
	backups    atomic.Int64
	backedUpMs atomic.Uint64
	// appliedBefore is the last entry known to have been applied before this start.
	appliedBefore applied
	// catchUp is the entry that the log must reach before this node votes normally, or nil.
	catchUp atomic.Pointer[logEnd]
	// missing holds the writes that clients have seen and the state lacks.
	missing  missing
	growth   health.Growth
	headroom headroom
	workers  workerTable
	// memory is the number of bytes available to the node, or 0 if that is unknown.
	memory uint64
	// start is the number of this start. logged holds the member records that were in the log at
	// startup.
	start  fsm.Start
	logged loggedRecords
	// toRecord wakes the leader's recorder.
	toRecord chan struct{}

	opened time.Time
	// heardWhileBusy is when a heartbeat last arrived while Raft's main loop was busy.
	heardWhileBusy atomic.Pointer[time.Time]
	// reloading serializes updates of Raft's reloadable configuration.
	reloading sync.Mutex
	closing   chan struct{}
	// raftEnded is closed when Raft has shut down completely.
	raftEnded chan struct{}
	// living is canceled by end when closing is closed.
	living     context.Context
	end        context.CancelFunc
	closeOnce  sync.Once
	background sync.WaitGroup
	fatalOnce  sync.Once

	leaderMu sync.Mutex
	// leaderChanged is closed and replaced by announceLeader.
	leaderChanged chan struct{}
}

var (
	_ registry.Registry  = (*Node)(nil)
	_ registry.Admin     = (*Node)(nil)
	_ registry.Fences    = (*Node)(nil)
	_ registry.Losses    = (*Node)(nil)
	_ registry.Pruning   = (*Node)(nil)
	_ registry.Schedules = (*Node)(nil)
	_ decide.Log         = (*Node)(nil)

	_ prometheus.Collector = (*Node)(nil)
)

// nodeLog is the node as package decide sees it. Its further methods are optional there, and are
// not part of the API of [Node].
type nodeLog struct{ *Node }

// logsCached is the number of log entries cached in memory. An entry is a batch of at most 512 KiB,
// unless it holds a single large command.
const logsCached = 128

// Open starts a node on its storage. A node with an empty data directory has no Raft configuration,
// and stays idle after Open returns until it bootstraps or joins a cluster.
func Open(config Config) (*Node, error) {
	if err := config.fill(); err != nil {
		return nil, err
	}
	testConfig(&config)
	n := &Node{
		config:        config,
		logger:        config.Logger.With("node", config.ID),
		identity:      config.Storage.Identity(),
		metrics:       newMetrics(),
		opened:        time.Now(),
		memory:        availableMemory("/"),
		closing:       make(chan struct{}),
		raftEnded:     make(chan struct{}),
		leaderChanged: make(chan struct{}),
		toRecord:      make(chan struct{}, 1),
	}
	if err := n.openTimeZones(); err != nil {
		return nil, err
	}
	n.living, n.end = context.WithCancel(context.Background())
	n.openAlarms()
	writes := &disk{mu: make(chan struct{}, 1), closing: n.closing, failed: n.diskFailed}
	n.log = &watchedLog{LogStore: config.Storage.LogStore, disk: writes, metrics: n.metrics, sizes: logSizes{most: config.TrailingLogs}, ahead: n.sendsAhead,
		appended: n.logReaches, checkRemoval: n.checkRemoval}
	n.replica = &replica{
		machine: fsm.NewMachine(), identity: n.identity, logger: n.logger, metrics: n.metrics, hub: watchhub.New(), fatal: n.fatal, closing: n.closing,
		snapshotBegins: n.log.snapshotBegins, replaced: n.stateReplaced, otherHistory: n.otherHistory, traced: config.Tracer != nil,
	}
	n.Registry = decide.NewRegistry(nodeLog{n}, registry.TierDurable, rand.Reader)
	backedUp, err := readBackupTime(config.Storage.store)
	if err != nil {
		return nil, err
	}
	n.backedUpMs.Store(backedUp)
	bad, err := (&startCheck{dir: config.Storage.dir, nodeID: config.ID, snapshots: config.Storage.snapshots, log: config.Storage.LogStore, logger: n.logger, read: n.logged.add}).run()
	if err != nil {
		return nil, err
	}
	missing, err := config.Storage.pendingCatchUp()
	if err != nil {
		return nil, err
	}
	n.catchUp.Store(missing)
	if err := n.bootstrap(); err != nil {
		return nil, fmt.Errorf("write the first log entry: %w", err)
	}
	_, _, instanceID := n.identity.Self()
	n.appliedBefore = readApplied(config.Storage.dir, instanceID, config.Storage.LogStore)
	notify := make(chan bool, 64)
	rc := config.raftConfig()
	rc.NotifyCh = notify
	if missing != nil {
		rc.HeartbeatTimeout, rc.ElectionTimeout = never, never
	}
	// Raft reads new entries back immediately, to replicate and apply them.
	recent, err := raft.NewLogCache(logsCached, n.log)
	if err != nil {
		return nil, fmt.Errorf("log cache: %w", err)
	}
	config.Storage.snapshots.OnFailure, config.Storage.snapshots.Accept = n.snapshotFailed, n.checkSnapshot
	stable := &watchedStable{StableStore: config.Storage.store, disk: writes}
	transport := newWatchedTransport(n)
	n.notices = raftfix.NewCommitNotifier(n.config.Transport, func() (commit, term, last uint64) {
		return n.raft.CommitIndex(), n.raft.CurrentTerm(), n.raft.LastIndex()
	})
	if n.raft, err = writes.start(func() (*raft.Raft, error) {
		return raft.NewRaft(rc, n.replica, recent, stable, config.Storage.snapshots, transport)
	}); err != nil {
		return nil, errors.Join(fmt.Errorf("start raft: %w", err), n.replica.restoreFailed)
	}
	if err := n.checkDataDir(); err != nil {
		return nil, errors.Join(err, n.raft.Shutdown().Error())
	}
	n.identity.opened(n)
	n.replica.started.Store(true)
	config.Storage.snapshots.Unpin()
	n.background.Go(func() { n.watchSnapshots(bad) })
	n.background.Go(func() { n.replica.hub.Run(n.closing) })
	n.background.Go(transport.receive)
	n.background.Go(n.watchClocks)
	n.background.Go(n.watchQuota)
	n.background.Go(n.keepRetention)
	n.background.Go(func() { n.whileLeading(n.RunSchedules, "failed to create scheduled jobs; will retry") })
	n.background.Go(func() { n.whileLeading(n.RunBulks, "bulk operation step failed; will retry") })
	n.background.Go(func() { n.whileLeading(n.expireStreams, "failed to drop expired output streams; will retry") })
	n.background.Go(n.watchCredentials)
	n.background.Go(n.watchLost)
	n.background.Go(n.persistApplied)
	n.background.Go(n.keepAlarms)
	n.background.Go(n.handshakeLoop)
	n.background.Go(n.awaitCluster)
	n.background.Go(n.announceStart)
	n.background.Add(5)
	go n.followLeadership(notify)
	go n.watchLeader()
	go n.watchDisk()
	go n.watchLogSize()
	go n.watchLag()
	return n, nil
}

// Close stops the node. Calls in flight return, with an unknown outcome if their write may have
// been replicated. The storage stays open.
func (n *Node) Close() error {
	var err error
	n.closeOnce.Do(func() {
		close(n.closing)
		n.end()
		n.identity.opened(nil)
		n.endLeadership()
		stopped := n.raft.Shutdown()
		// Close the transport first, or Raft would finish receiving a snapshot before it stops.
		if transport, ok := n.config.Transport.(raft.WithClose); ok {
			err = transport.Close()
		}
		err = errors.Join(err, stopped.Error())
		close(n.raftEnded)
		n.background.Wait()
		if !n.log.disk.isBroken() {
			err = errors.Join(err, n.config.Storage.store.MarkEnd(), writeApplied(n.config.Storage.dir, n.applied()))
		}
	})
	return err
}

// Writes reports whether a write to the log or the stable store is in flight. If that stays true,
// the disk is stalled.
func (n *Node) Writes() bool { return n.log.disk.writing.Load() != 0 }

// fatal reports, once, that this node cannot continue.
func (n *Node) fatal(err error) {
	n.fatalOnce.Do(func() {
		n.logger.Error("fatal error; node cannot continue", "error", err)
		n.config.Fatal(err)
	})
}

// Leader returns the leader as known to this node, and whether this node is serving as leader.
func (n *Node) Leader() (id, addr string, self bool) {
	_, leaderID := n.raft.LeaderWithID()
	if leaderID != "" {
		addr = n.addressOf(string(leaderID))
	}
	return string(leaderID), addr, n.leadership.Load() != nil
}

// takeoverWait is how long calls wait for a newly elected leader to start serving. That is almost
// immediate, unless it has a long log to replay.
const takeoverWait = time.Second

// serving returns this node's leadership, or nil if it is not the leader. Followers forward calls
// to a new leader before it serves, so such calls wait here.
func (n *Node) serving(ctx context.Context) *leadership {
	if r := n.leadership.Load(); r != nil || n.raft.State() != raft.Leader {
		return r
	}
	ctx, cancel := context.WithTimeout(ctx, takeoverWait)
	defer cancel()
	for {
		changed := n.LeaderChanged()
		if r := n.leadership.Load(); r != nil || n.raft.State() != raft.Leader {
			return r
		}
		select {
		case <-changed:
		case <-n.closing:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// LeaderChanged returns a channel that is closed when the known leader changes or is lost, and when
// this node starts or stops serving as leader.
func (n *Node) LeaderChanged() <-chan struct{} {
	n.leaderMu.Lock()
	defer n.leaderMu.Unlock()
	return n.leaderChanged
}

func (n *Node) announceLeader() {
	n.leaderMu.Lock()
	defer n.leaderMu.Unlock()
	close(n.leaderChanged)
	n.leaderChanged = make(chan struct{})
}

// answer fills in the caller's response metadata with the given position, or with the current one
// if at is nil.
func (n *Node) answer(ctx context.Context, at *fsm.Position) {
	info := registry.OptionsFrom(ctx).Answer
	if info == nil {
		return
	}
	*info = registry.AnswerInfo{LastContactMs: n.lastContactMs()}
	// The leader and the term must be consistent, so read both again if the term has changed.
	for again := true; again; again = n.raft.CurrentTerm() != info.Term {
		info.Term = n.raft.CurrentTerm()
		info.LeaderID, info.LeaderAddr, _ = n.Leader()
	}
	if at == nil {
		now := n.replica.position()
		at = &now
	}
	info.Revision, info.ClockMs, info.LeaseTimeMs, info.Word = at.Revision, at.ClockMs, at.LeaseTimeMs, at.Word
}

// started is when this process began.
var started = time.Now()

// lastContactMs returns the time since this node last heard from the leader.
func (n *Node) lastContactMs() uint64 {
	if n.raft.State() == raft.Leader {
		return 0
	}
	last := n.lastContact()
	if last.IsZero() {
		return uint64(time.Since(started).Milliseconds())
	}
	return uint64(max(0, time.Since(last).Milliseconds()))
}

// servers returns the latest configuration, which may not be committed yet.
func (n *Node) servers() []raft.Server {
	future := n.raft.GetConfiguration()
	if future.Error() != nil {
		return nil
	}
	return future.Configuration().Servers
}

// HasPeers reports whether the cluster has other members, as far as this node knows.
func (n *Node) HasPeers() bool { return len(n.servers()) > 1 }

// sendsAhead reports whether entries may be replicated in parallel with the local write, which
// requires a serving leader and at least one other voter. Configuration changes are written first,
// because they change the quorum.
func (n *Node) sendsAhead(logs []*raft.Log) bool {
	// Node.raft may be nil until this node has first served as leader.
	if n.leadership.Load() == nil || n.raft.State() != raft.Leader || slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type != raft.LogCommand }) {
		return false
	}
	return slices.ContainsFunc(n.servers(), func(s raft.Server) bool { return s.Suffrage == raft.Voter && string(s.ID) != n.config.ID })
}

func (n *Node) inConfiguration(id string) bool {
	_, ok := n.configuredAddress(id)
	return ok
}

// randomNumber returns 53 random bits from the operating system. An in-process generator would
// repeat its output after a virtual machine is reverted to a snapshot.
func randomNumber() uint64 {
	var random [8]byte
	rand.Read(random[:])
	return binary.BigEndian.Uint64(random[:]) >> 11
}

// newID returns 128 random bits in hex.
func newID() string {
	var random [16]byte
	rand.Read(random[:])
	return hex.EncodeToString(random[:])
}

// inParallel calls ask concurrently for each index below n, and waits for all calls.
func inParallel(n int, ask func(i int)) {
	var asked sync.WaitGroup
	for i := range n {
		asked.Go(func() { ask(i) })
	}
	asked.Wait()
}

// await waits for a Raft future, until ctx is done or limit has elapsed.
func await(ctx context.Context, future raft.Future, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- future.Error() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// untilClosed returns a context that is canceled when the node is closed.
func (n *Node) untilClosed() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		select {
		case <-n.closing:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}
