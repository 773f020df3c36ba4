// Package raftfix holds the self-contained workarounds for hashicorp/raft.
//
// Each one plugs into an interface that the library already has:
//
//   - [StableStore] makes a vote a single atomic write (hashicorp/raft issue 661).
//   - [SnapshotLog] lets a follower continue after a snapshot (hashicorp/raft issue 697).
//   - [CommitNotifier] tells followers of a commit without waiting for the commit timeout.
//   - [NewLogger] forwards the library's log to log/slog, and demotes its noise.
//
// This avoids a fork, which would need maintenance and would not reach the importers of this
// module. The price is a dependency on internals of the pinned version, such as its stable store
// keys and its log messages, so every workaround must be reviewed before an upgrade. Workarounds
// that need the running node, such as those for heartbeats, replication and elections, are in
// package cluster. ADR 0002 in docs/design/adr lists them all.
package raftfix
