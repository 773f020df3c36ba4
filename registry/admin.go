package registry

import (
	"cmp"
	"context"
	"maps"
	"slices"
)

// Admin is the cluster administration API. Implementations are safe for concurrent use.
type Admin interface {
	// ClusterStatus returns the status of the cluster and of every reachable member.
	ClusterStatus(ctx context.Context) (ClusterStatus, error)
	// TransferLeadership hands leadership to another voter. If toID is empty, it picks the voter
	// with the longest log.
	//
	// Errors: InvalidArgument, NotLeader, Overloaded.
	TransferLeadership(ctx context.Context, toID string) error
	// FormCluster bootstraps a new cluster without the unreachable nodes listed in leaveOut. It
	// does nothing if the called node already belongs to a cluster.
	//
	// Errors: InvalidArgument, NoLeader.
	FormCluster(ctx context.Context, leaveOut []string) error
	// AddMember adds a node that was started in join mode and promotes it to voter once it has
	// caught up. Calling it again resumes an interrupted attempt, or updates the address of an
	// existing member. Unless force is set, the change is rejected if it could cost the cluster its
	// quorum. The ID of a standby is always rejected.
	//
	// Errors: InvalidArgument, Unsupported, NotLeader, OutcomeUnknown.
	AddMember(ctx context.Context, id, addr string, force bool) error
	// RemoveMember removes a node permanently; its ID cannot be reused. Unless force is set, the
	// change is rejected if the remaining voters have no working quorum.
	//
	// Errors: InvalidArgument, NotLeader, OutcomeUnknown.
	RemoveMember(ctx context.Context, id string, force bool) error
	// TakeSnapshot makes the called node write a snapshot immediately. It also succeeds if nothing
	// has changed since the last one.
	TakeSnapshot(ctx context.Context) error
	// VerifyState checks for divergence by having every member hash its state at the same log
	// index.
	//
	// Errors: NotLeader, OutcomeUnknown.
	VerifyState(ctx context.Context) (StateReport, error)
	// MendClock resets the cluster clock to the members' wall clocks if it has run ahead of them.
	//
	// Errors: NotLeader, Overloaded, OutcomeUnknown.
	MendClock(ctx context.Context) error
	// SaveBackup streams a backup of the called node's current state to receive, chunk by chunk,
	// without blocking writes. An error from receive aborts the backup.
	//
	// Errors: NotLeader, NoLeader, Overloaded, and Corrupt after the last chunk of a backup that is
	// intact, but lacks large values that it should include.
	SaveBackup(ctx context.Context, receive func(BackupPart) error) error
}

// Standbys is the API for adding a standby: a member that receives the log, but never votes, leads or
// counts toward a quorum. Implementations are safe for concurrent use.
type Standbys interface {
	// AddStandby adds a node that was started in join mode as a standby, and waits until it has
	// every write that preceded the call. Calling it again resumes an interrupted attempt, or
	// updates the address. A standby never becomes a voter, nor another member a standby.
	//
	// Errors: InvalidArgument, Unsupported, NotLeader, OutcomeUnknown.
	AddStandby(ctx context.Context, id, addr string) error
}

// Losses is the API for recovering from data loss after data directories were rolled back to
// earlier copies. Implementations are safe for concurrent use.
type Losses interface {
	// AcceptLoss acknowledges that writes were lost, so that the clients that observed them are
	// served again. Revisions and fencing tokens skip past every value that could have been issued.
	// It does nothing if no client has reported a loss.
	//
	// Errors: InvalidArgument (the leader's clock is wrong), Unsupported, NotLeader, Overloaded,
	// OutcomeUnknown.
	AcceptLoss(ctx context.Context) error
}

// Diagnostics is the API for debugging the called node. Implementations are safe for concurrent
// use.
type Diagnostics interface {
	// SetLogLevel sets the node's minimum log level: debug, info, warn or error. The configured
	// level is restored after forMs milliseconds, unless forMs is 0. An empty level restores it
	// immediately.
	//
	// Errors: InvalidArgument, Unsupported.
	SetLogLevel(ctx context.Context, level string, forMs uint64) error
	// Diagnose returns one of the [DiagnosticFiles]. The CPU profile covers cpuMs milliseconds, at
	// most one minute. No file contains payloads or secrets.
	//
	// Errors: InvalidArgument, Overloaded.
	Diagnose(ctx context.Context, file string, cpuMs uint64) ([]byte, error)
}

// DiagnosticFiles lists the files that [Diagnostics.Diagnose] can return, each with a description.
var DiagnosticFiles = []struct{ Name, Holds string }{
	{"log.txt", "the most recent log lines"},
	{"metrics.txt", "the metrics, as served at /metrics"},
	{"config.json", "the configuration, with the source of each setting"},
	{"build.txt", "the versions of the binary and its modules"},
	{"goroutines.txt", "the stack traces of all goroutines"},
	{"heap.pprof", "a heap profile for go tool pprof"},
	{"cpu.pprof", "a CPU profile for go tool pprof"},
}

// BackupPart is one chunk of a backup. Data is valid only until the receive callback returns.
type BackupPart struct {
	Data []byte
	// Processes is how many processes have been streamed so far, out of AllProcesses.
	Processes    uint64
	AllProcesses uint64
}

// ClusterStatus describes the cluster as one node sees it.
type ClusterStatus struct {
	// ClusterID is empty until the called node belongs to a cluster. Members then lists the nodes
	// that are expected to bootstrap it.
	ClusterID string `json:"cluster_id"`
	Leader    string `json:"leader"`
	// Waiting explains why there is no leader and what to do about it, if the node can tell.
	Waiting string         `json:"waiting,omitempty"`
	Term    uint64         `json:"term"`
	Members []MemberStatus `json:"members"`
	// FailureTolerance is how many more voters can fail before the cluster loses quorum.
	FailureTolerance uint32 `json:"failure_tolerance"`
	// Findings lists the problems that need attention, most urgent first.
	Findings []Finding `json:"findings,omitempty"`
}

// Missing returns the highest revision and fencing token among the lost writes that clients have
// reported to any member. It is zero if no client has observed a lost write, or if an operator has
// accepted the loss.
func (s *ClusterStatus) Missing() (all MissingWrites) {
	for i := range s.Members {
		told := s.Members[i].Missing
		token := max(all.FencingToken, told.FencingToken)
		if told.Revision > all.Revision {
			all = told
		}
		all.FencingToken = token
	}
	return all
}

// Credentials returns the credentials known to any member, ordered by expiry. Of several with the
// same kind and name it returns the one that expires last, because a client may have presented its
// renewed certificate to only one member.
func (s *ClusterStatus) Credentials() []Credential {
	last := make(map[[2]string]Credential)
	for _, m := range s.Members {
		if m.Credentials == nil {
			continue
		}
		for _, c := range m.Credentials.Known {
			if key := [2]string{c.Kind, c.Name}; c.EndsMs >= last[key].EndsMs {
				last[key] = c
			}
		}
	}
	return slices.SortedFunc(maps.Values(last), func(a, b Credential) int {
		return cmp.Or(cmp.Compare(a.EndsMs, b.EndsMs), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
}

// Severities of a [Finding].
const (
	// SeverityCritical means that the cluster cannot accept writes, or soon will not.
	SeverityCritical = "critical"
	// SeverityWarning means that the cluster is available but less safe than it should be.
	SeverityWarning = "warning"
	// SeverityNotice means that nothing is wrong yet.
	SeverityNotice = "notice"
)

// Finding is a health check result that needs an operator's attention.
type Finding struct {
	Severity string `json:"severity"`
	// Check names the health check: leader, quorum, member, clock, disk, lag, certificate, token,
	// version, format, memory, backup, history, alarm, workers, archive, outbox, value_store, pause,
	// hold, lock_delay, once, budget, retention, erasure, distance or standby. These names are stable,
	// whereas Text and Advice may change.
	Check string `json:"check"`
	// Node is empty if the finding concerns the whole cluster.
	Node string `json:"node,omitempty"`
	Text string `json:"text"`
	// Advice is the recommended action.
	Advice string `json:"advice"`
}

// MemberStatus describes a member. If its [NodeStatus] is unavailable, Error says why.
type MemberStatus struct {
	ID    string `json:"id"`
	Addr  string `json:"addr"`
	Voter bool   `json:"voter"`
	NodeStatus
	Error string `json:"error,omitempty"`
	// Standby distinguishes a standby from a non-voter that awaits its promotion.
	Standby bool `json:"standby,omitempty"`
}

// NodeStatus is what a node reports about itself.
type NodeStatus struct {
	// Role is leader, follower or candidate.
	Role string `json:"role"`
	Term uint64 `json:"term"`
	// LastContactMs is the time since the node last heard from the leader.
	LastContactMs uint64 `json:"last_contact_ms"`
	// CommitIndex is the Raft commit index, and AppliedIndex the last index that the state machine
	// has applied.
	CommitIndex  uint64 `json:"commit_index"`
	AppliedIndex uint64 `json:"applied_index"`
	LastLogIndex uint64 `json:"last_log_index"`
	// SnapshotIndex is the log index of the latest snapshot, or 0 if there is none.
	SnapshotIndex uint64 `json:"snapshot_index"`
	Revision      uint64 `json:"revision"`
	ClockMs       uint64 `json:"clock_ms"`
	// WallMs is the node's wall clock, whereas ClockMs is the cluster clock in its state.
	WallMs uint64 `json:"wall_ms"`
	// CertificateEndsMs is when the node's certificate or its CA expires, or 0 without TLS.
	CertificateEndsMs uint64 `json:"certificate_ends_ms,omitempty"`
	LeaseTimeMs       uint64 `json:"lease_time_ms"`
	InstanceID        string `json:"instance_id"`
	Version           string `json:"version"`
	// Format is the storage format of the node's state. ReadsFormat is the newest format that the
	// node supports, or the cap set by --hold-format.
	Format      uint32 `json:"format"`
	ReadsFormat uint32 `json:"reads_format"`
	// StateBytes is the approximate size of the state in memory. StateQuota is the limit that this
	// node enforces while it is the leader.
	StateBytes uint64 `json:"state_bytes"`
	StateQuota uint64 `json:"state_quota"`
	// StateFullMs is when the state will reach its quota at the last day's growth rate, or 0 if
	// that is unknown or never.
	StateFullMs uint64 `json:"state_full_ms,omitempty"`
	// MemoryBytes is the memory of the node's machine or cgroup, or 0 if that is unknown.
	MemoryBytes uint64 `json:"memory_bytes,omitempty"`
	// RetentionWaitMs is how much longer a new leader waits before it applies retention rules. It
	// is 0 afterwards, and on followers.
	RetentionWaitMs uint64 `json:"retention_wait_ms,omitempty"`
	// ValueStore is nil if the node has no value store, or does not report on it.
	ValueStore *ValueStoreStatus `json:"value_store,omitempty"`
	// LogAppendUs is the median latency of the last 100 log appends, in microseconds.
	LogAppendUs uint64 `json:"log_append_us"`
	// BackedUpMs is when a backup was last taken from this node, or 0 if never.
	BackedUpMs uint64 `json:"backed_up_ms"`
	// Lost describes log entries that this node preserved after the cluster lost them. If several
	// directories hold such entries, it describes the first.
	Lost LostEntries `json:"lost,omitzero"`
	// Missing describes writes that clients have observed and the cluster has lost.
	Missing MissingWrites `json:"missing,omitzero"`
	// Word is the history ID of the node's state; see [Position]. If two nodes report different
	// IDs, either their histories have diverged or one is lagging.
	Word uint64 `json:"word,omitempty"`
	// Start identifies this run of the node: a start count times 2^20, plus a random number.
	Start uint64 `json:"start,omitempty"`
	// Credentials is nil in a cluster without TLS.
	Credentials *Credentials `json:"credentials,omitempty"`
	// Alarm is the latest alarm that the node raised in the past day, even before a restart. It is
	// zero if there was none. Alarms that have a [Finding] of their own are omitted.
	Alarm Alarm `json:"alarm,omitzero"`
	// TZData is the version of the node's time zone database, such as "2026f".
	TZData string `json:"tzdata,omitempty"`
	// Snapshotting reports that the node is taking a snapshot of its state, or is about to.
	Snapshotting bool `json:"snapshotting,omitempty"`
	// DiskShortBytes is how much more disk space the node needs to space its snapshots by their
	// size. It is 0 if the node has enough.
	DiskShortBytes uint64 `json:"disk_short_bytes,omitempty"`
	// FirstLogIndex is where the node's log begins, or 0 if it is empty.
	FirstLogIndex uint64 `json:"first_log_index,omitempty"`
	// YoungestDeletedMs is the age of the youngest process that the node has deleted to make room in
	// the last hour, or 0 if there is none; see [RetentionRule.WhenFullAfterMs].
	YoungestDeletedMs uint64 `json:"youngest_deleted_ms,omitempty"`
	// AwaitedLogIndex is the index that the log must reach before the node can remove its expired
	// files. An idle leader writes entries up to that index.
	AwaitedLogIndex uint64 `json:"awaited_log_index,omitempty"`
	// SetAsideDirs is the number of before-N directories in the node's data directory.
	SetAsideDirs uint32 `json:"set_aside_dirs,omitempty"`
	// QuorumRoundTripUs is the round trip from a voter to the nearest others with which it forms a quorum,
	// in microseconds. It is 0 if it has not been measured.
	QuorumRoundTripUs uint64 `json:"quorum_round_trip_us,omitempty"`
}

// Credentials describes the certificates and tokens that a node knows about.
type Credentials struct {
	// Refused explains why the node rejected its updated certificate files, and what to do. It is
	// empty if the files are in use.
	Refused string `json:"refused,omitempty"`
	// Known lists the credentials that expire soonest, among the node's certificate, its CA,
	// recently presented client certificates, and tokens. Of several with the same name, only the
	// latest is listed.
	Known []Credential `json:"known,omitempty"`
}

// Kinds of [Credential].
const (
	CredentialNode   = "node"
	CredentialCA     = "ca"
	CredentialClient = "client"
	CredentialToken  = "token"
)

// Credential describes a certificate or token and its validity period.
type Credential struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
	// Role is the holder's role. It is empty for node and CA certificates.
	Role    string `json:"role,omitempty"`
	SinceMs uint64 `json:"since_ms"`
	EndsMs  uint64 `json:"ends_ms"`
}

// ValueStoreStatus describes a node's access to the value store. An error is empty while that
// operation works.
type ValueStoreStatus struct {
	ReadError   string `json:"read_error,omitempty"`
	WriteError  string `json:"write_error,omitempty"`
	DeleteError string `json:"delete_error,omitempty"`
}

// Alarm is a problem detected by one of a node's watchdogs.
type Alarm struct {
	// Watchdog is the watchdog's name, as in the metric holdfast_watchdog_alarms_total.
	Watchdog string `json:"watchdog"`
	// Count is how often the alarm was raised since the data directory was created, and LastMs is
	// when it was last raised.
	Count  uint64 `json:"count"`
	LastMs uint64 `json:"last_ms"`
	// Text describes the latest occurrence and what to do about it.
	Text string `json:"text"`
}

// LostEntries describes log entries that a node had applied, and that were therefore acknowledged,
// but that are missing from its cluster's history. A zero field means unknown.
type LostEntries struct {
	// Folder is the directory on the node's host that preserves the entries, or empty if there are
	// none. Deleting it marks the loss as handled.
	Folder string `json:"folder,omitempty"`
	// FirstIndex and LastIndex delimit the entries. Term and Revision belong to the last one.
	FirstIndex uint64 `json:"first_index,omitempty"`
	LastIndex  uint64 `json:"last_index,omitempty"`
	Term       uint64 `json:"term,omitempty"`
	Revision   uint64 `json:"revision,omitempty"`
	// FromMs and ToMs are when the first and the last entry were written.
	FromMs uint64 `json:"from_ms,omitempty"`
	ToMs   uint64 `json:"to_ms,omitempty"`
	// Leader is the node that, as leader of LeaderTerm, had different entries at these indexes.
	// AtMs is when this node found out.
	Leader     string `json:"leader,omitempty"`
	LeaderTerm uint64 `json:"leader_term,omitempty"`
	AtMs       uint64 `json:"at_ms,omitempty"`
}

// MissingWrites describes acknowledged writes that are missing from the cluster's state, as
// reported to the leader by clients. It is zero once an operator has accepted the loss.
type MissingWrites struct {
	// Revision and Word are the latest [Position] that a client has observed.
	Revision uint64 `json:"revision"`
	Word     uint64 `json:"word"`
	// FencingToken is the highest token that such a client was granted.
	FencingToken uint64 `json:"fencing_token"`
	// OwnerID is the lease owner on whose behalf that client asked for work.
	OwnerID string `json:"owner_id"`
	// SinceMs is when the loss was first reported, by the node's clock.
	SinceMs uint64 `json:"since_ms"`
}

// StateReport is the result of [Admin.VerifyState]: the hash of each member's state at the same log
// index.
type StateReport struct {
	Index uint64 `json:"index"`
	// Agree is true if all members responded with the same hash. A standby need not respond.
	Agree   bool          `json:"agree"`
	Members []MemberState `json:"members"`
}

// MemberState holds a member's state hash, or the error that prevented getting it.
type MemberState struct {
	ID    string `json:"id"`
	Hash  string `json:"hash,omitempty"`
	Error string `json:"error,omitempty"`
	// Standby is set for a member whose error does not affect [StateReport.Agree].
	Standby bool `json:"standby,omitempty"`
}
