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
// The write-ahead log is package wal. The watch hub, the read index, the snapshot store, the
// standalone workarounds for hashicorp/raft and the health findings are packages below
// cluster/internal. [Node] wires them together with the unexported parts of this package.
package cluster
