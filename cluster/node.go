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

// Node is one node of a cluster. It is a registry.Registry and a
// registry.Admin, safe for concurrent use. Calls that only the leader can
// answer get NotLeader or NoLeader elsewhere.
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
	// changingMembers keeps a change of members and a raise of the format from
	// happening at the same time.
	changingMembers sync.Mutex
	// unheard has the error of the last meeting that failed, by node id.
	unheard sync.Map
	// initLeavesOut are the peers that a `cluster init` leaves out.
	initLeavesOut atomic.Pointer[[]string]
	// backups is how many backups are being read; backedUpMs is when one was last
	// read to its end, 0 for never.
	backups    atomic.Int64
	backedUpMs atomic.Uint64
	// appliedBefore is the last entry that was applied before this start, as far as known.
	appliedBefore applied
	// catchUp is how far the log has to reach before this node votes like the others, nil
	// once it does.
	catchUp atomic.Pointer[logEnd]
	// missing are writes that clients have seen, and the state lacks.
	missing missing
	growth  health.Growth
	// start is the number of this start; logged are the records of members that the log had
	// then.
	start  fsm.Start
	logged loggedRecords
	// toRecord wakes the leader's recorder.
	toRecord chan struct{}

	opened time.Time
	// heardWhileBusy is when a heartbeat last came while raft's main loop was busy.
	heardWhileBusy atomic.Pointer[time.Time]
	// reloading is held while raft's configuration is read and changed.
	reloading sync.Mutex
	closing   chan struct{}
	// raftEnded is closed when nothing of raft runs any more.
	raftEnded chan struct{}
	// living ends when closing is closed, by end.
	living     context.Context
	end        context.CancelFunc
	closeOnce  sync.Once
	background sync.WaitGroup
	fatalOnce  sync.Once

	leaderMu sync.Mutex
	// leaderChanged is closed and made anew by announceLeader.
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

// logsCached is how many log entries are kept in memory besides the log store.
// An entry is a batch, of 512 KiB at most but for a single large command.
const logsCached = 128

// Open starts a node on its storage. With an empty folder it waits until it
// belongs to a cluster: raft has no configuration then, and nobody to talk to.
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
		closing:       make(chan struct{}),
		raftEnded:     make(chan struct{}),
		leaderChanged: make(chan struct{}),
		toRecord:      make(chan struct{}, 1),
	}
	n.living, n.end = context.WithCancel(context.Background())
	n.openAlarms()
	writes := &disk{closing: n.closing, failed: n.diskFailed}
	n.log = &watchedLog{LogStore: config.Storage.LogStore, disk: writes, metrics: n.metrics, sizes: logSizes{most: config.TrailingLogs}, ahead: n.sendsAhead,
		appended: n.logReaches, checkRemoval: n.checkRemoval}
	n.replica = &replica{
		machine: fsm.NewMachine(), identity: n.identity, logger: n.logger, metrics: n.metrics, hub: watchhub.New(), fatal: n.fatal, closing: n.closing,
		snapshotBegins: n.log.snapshotBegins, replaced: n.stateReplaced, otherHistory: n.otherHistory, traced: config.Tracer != nil,
	}
	n.Registry = decide.NewRegistry(n, registry.TierDurable, rand.Reader)
	backedUp, err := readBackupTime(config.Storage.store)
	if err != nil {
		return nil, err
	}
	n.backedUpMs.Store(backedUp)
	bad, err := (&startCheck{dir: config.Storage.dir, nodeID: config.ID, snapshots: config.Storage.snapshots, log: config.Storage.LogStore, logger: n.logger, read: n.logged.add}).run()
	if err != nil {
		return nil, err
	}
	missing, err := config.Storage.stillMissing()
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
	// Raft reads new entries again at once, to send them to the others and to apply them.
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
	if err := n.checkFolder(); err != nil {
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
	n.background.Go(func() { n.whileLeading(n.RunSchedules, "jobs of schedules could not be made, and are tried again") })
	n.background.Go(func() { n.whileLeading(n.RunBulks, "a step of a bulk failed, and is tried again") })
	n.background.Go(n.watchCredentials)
	n.background.Go(n.watchLost)
	n.background.Go(n.noteApplied)
	n.background.Go(n.keepAlarms)
	n.background.Go(n.meetOthers)
	n.background.Go(n.awaitCluster)
	n.background.Go(n.tellStart)
	n.background.Add(5)
	go n.followLeadership(notify)
	go n.watchLeader()
	go n.watchDisk()
	go n.watchLogSize()
	go n.watchLag()
	return n, nil
}

// Close stops the node. Calls under way are answered, as unknown where their
// write may have been sent. The storage stays open.
func (n *Node) Close() error {
	var err error
	n.closeOnce.Do(func() {
		close(n.closing)
		n.end()
		n.identity.opened(nil)
		n.endLeadership()
		stopped := n.raft.Shutdown()
		// Otherwise raft would read a snapshot to its end first, if one arrives.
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

// Writes tells whether a write to the log, or of the term or the vote, is under
// way. When it stays so, the disk hangs.
func (n *Node) Writes() bool { return n.log.disk.writing.Load() != 0 }

// fatal reports, once, that this node cannot go on.
func (n *Node) fatal(err error) {
	n.fatalOnce.Do(func() {
		n.logger.Error("this node cannot go on", "error", err)
		n.config.Fatal(err)
	})
}

// Leader tells who leads as far as this node knows, and whether it serves as
// leader itself.
func (n *Node) Leader() (id, addr string, self bool) {
	_, leaderID := n.raft.LeaderWithID()
	if leaderID != "" {
		addr = n.addressOf(string(leaderID))
	}
	return string(leaderID), addr, n.leadership.Load() != nil
}

// takeoverWait is how long calls wait at a node that was just elected and does not serve
// yet. It does in a moment, unless it has much to replay.
const takeoverWait = time.Second

// serving returns the leadership of this node, or nil if it does not lead. Other nodes
// forward calls to a new leader before it serves: such calls wait here until it does.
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

// LeaderChanged returns a channel that is closed when this node learns of another leader
// or of none, and when it begins or ceases to serve as leader itself.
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

// answer fills in the caller's answer info: where the state stood when the call
// was answered, or where it stands when at is nil.
func (n *Node) answer(ctx context.Context, at *fsm.Position) {
	info := registry.OptionsFrom(ctx).Answer
	if info == nil {
		return
	}
	*info = registry.AnswerInfo{LastContactMs: n.lastContactMs()}
	// Leader and term must belong together. If a new term has begun meanwhile, both are
	// read again.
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

// lastContactMs is the time since this node heard from the leader.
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

// sendsAhead tells whether entries that raft appends go to the other voters while this
// node writes them: it serves as leader, and is not the only voter. Changes of
// members are written first, since they change who counts.
func (n *Node) sendsAhead(logs []*raft.Log) bool {
	// Node.raft is not set before this node has led for the first time.
	if n.leadership.Load() == nil || n.raft.State() != raft.Leader || slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type != raft.LogCommand }) {
		return false
	}
	return slices.ContainsFunc(n.servers(), func(s raft.Server) bool { return s.Suffrage == raft.Voter && string(s.ID) != n.config.ID })
}

func (n *Node) inConfiguration(id string) bool {
	_, ok := n.configuredAddress(id)
	return ok
}

// randomNumber draws 53 random bits. They come from the system: a generator in this
// process would give the same ones again after a virtual machine was reverted.
func randomNumber() uint64 {
	var random [8]byte
	rand.Read(random[:])
	return binary.BigEndian.Uint64(random[:]) >> 11
}

// newID draws 128 random bits in hex.
func newID() string {
	var random [16]byte
	rand.Read(random[:])
	return hex.EncodeToString(random[:])
}
