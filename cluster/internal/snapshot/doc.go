// Package snapshot stores Raft snapshots on disk, and keeps corrupt ones away from Raft.
//
// On its own, the file snapshot store of hashicorp/raft lets Raft send a corrupt snapshot to
// followers, fall back silently to an older snapshot at startup, and delete a good snapshot to make
// room for one that turns out to be unreadable. [Store] wraps it with four safeguards:
//
//   - Snapshots that failed verification are hidden from Raft.
//   - During startup, Raft sees only the snapshot that was verified ([Store.Pin]).
//   - A snapshot from the leader is verified as it arrives, before it replaces an older one.
//   - The index of the newest snapshot is recorded in the stable store, so that lost snapshots are
//     detected ([Store.HighWaterMark]).
//
// The cost is an extra decoding pass over each verified snapshot, and two extra syncs for each new
// one. The files keep the layout of hashicorp/raft. The caller decides when to take and when to
// verify snapshots.
package snapshot
