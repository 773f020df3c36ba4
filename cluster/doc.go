// Package cluster implements a Holdfast node: the state machine of package fsm, replicated with
// hashicorp/raft. Open a data directory with [OpenStorage] and start a [Node] on it with [Open].
// The package does not depend on gRPC; it reaches other nodes through [Peers] and a
// [raft.Transport].
//
// # Writes
//
// [Node.Propose] evaluates a request against the applied state, encodes the resulting command and
// queues it. The leader batches the commands that accumulate while one log entry commits into the
// next entry. A new leader first commits a takeover command, and serves requests only after
// applying it.
//
// The waiters for a lock queue in the leader's memory. While the leader gathers an entry, it adds
// the claim of each waiter whose turn has come, so a release and the next grant commit together.
//
// # Reads
//
// [Node.Read] is linearizable by default, using the ReadIndex protocol: a quorum of voters confirms
// the leader's term after the read arrives, the state machine catches up to the commit index, and
// the read runs under the read lock.
//
// # Time
//
// The state machine never reads a clock. The leader timestamps each entry from a monotonic clock
// that starts at the takeover. The takeover uses a time that a majority of wall clocks has reached,
// so one wrong clock cannot move the cluster's.
//
// # Bootstrap and membership
//
// Each data directory has an [Identity]. Nodes exchange identities in a peer handshake, bootstrap a
// cluster once the initial peers agree, and afterwards speak Raft only with members of that
// cluster. A node whose data directory was lost, or rolled back to an earlier copy, is kept from
// voting under its old ID.
//
// # Failures
//
// Watchdogs raise alarms for stalled disks, lagging followers, corrupt snapshots and clock skew. A
// node that cannot safely continue calls [Config.Fatal]. [OpenFolder] inspects the data directory
// of a stopped node, and [OldState] starts a new cluster from such a directory or from a backup.
//
// # Files
//
// Start with [Node.Propose] in propose.go for writes, and with readBarrier in linearizable_read.go
// for reads. Raft delivers committed entries to the state machine in raft_fsm.go.
//
//   - The node and its settings: node.go, config.go, env.go
//   - Writes: propose.go, proposer.go, lock_queue.go
//   - Reads and watches: linearizable_read.go, watch.go
//   - Adapters for hashicorp/raft: raft_*.go, local_raft.go
//   - Elections and leadership: election*.go, leader_state.go, leader_takeover.go,
//     leadership_transfer.go
//   - Time: leader_clock.go, clock_skew.go
//   - Bootstrap, membership and upgrades: bootstrap*.go, node_identity.go, membership.go,
//     standby.go, format_upgrade.go, format_floor.go
//   - The data directory: storage.go, stable_store.go, last_applied.go, startup_check.go,
//     disk_fail_stop.go
//   - Snapshots and log compaction: snapshot_*.go, log_compaction.go, log_expiry.go,
//     log_removal.go, free_space_*.go
//   - Detection of lost or divergent data: datadir_rollback_*.go, log_divergence.go,
//     vote_restriction.go, lost_writes.go, state_hash.go
//   - Backups and disaster recovery: backup.go, disaster_recovery.go, datadir_inspect.go
//   - The memory quota and retention: state_quota*.go, available_memory.go, retention*.go
//   - Credentials: auth_token.go, credential_expiry.go
//   - The list of workers: worker_*.go
//   - The node's part in job features: failure_handler.go, outbox*.go, stream.go, value_store.go,
//     time_zones.go
//   - Status and alarms: status.go, alarm_store.go, watchdog.go, follower_lag.go, quorum_distance.go
//   - Metrics, statistics and tracing: metrics.go, *_metrics.go, job_stats.go, tracing.go
//   - Fault injection for tests: failpoint_*.go
//
// The write-ahead log is package wal. The watch hub, the read index, the snapshot store, the
// standalone workarounds for hashicorp/raft and the health findings are packages below
// cluster/internal. [Node] wires them together with the unexported parts of this package.
package cluster
