// Package wal implements the write-ahead log that stores Raft's entries. An append costs one write
// and one sync, however many entries it contains.
//
// The log is a directory of segment files, each holding consecutive entries. The set of segments is
// recorded in a manifest, the [List], which the caller stores and updates atomically. The manifest
// is authoritative, so a missing segment or one from another log is detected.
//
//	manifest     first 90, segments 1, 120, 180
//	segment 1      1 … 119           entries below 90 are compacted, but still on disk
//	segment 120  120 … 179 180 181   180 and 181 were truncated
//	segment 180  180 …               receives appends
//
// # Atomic changes
//
// A segment is created and synced before it is listed, and deleted only after it is unlisted.
// Unlisted segments are deleted when the log is opened. A segment overrides all earlier ones from
// its first index on, so truncating the log means starting a new segment at that index. Old entries
// are never overwritten, and never follow newer ones.
//
// # Torn writes and corruption
//
// Segments are preallocated with zeros, so that a sync has no file metadata to write. Only zeros
// follow the last entry, except after an interrupted write, any part of which may be present. A
// write begins only after the previous one is synced, and each entry records the offset at which
// its write began. This distinguishes a torn write from corruption when the log is opened. If an
// unreadable entry is followed by a readable one from a later write, or the manifest records more
// entries, then acknowledged entries were lost and [Open] fails. Otherwise the log ends there.
//
// Data read at startup may exist only in the page cache, because a killed process never synced it
// or because its sync failed, after which no later sync flushes it. Open therefore rewrites and
// syncs the last write, and zeroes everything after it.
//
// Corruption of the very last write before a crash is not detected, since it looks like a torn
// write.
//
// # Errors
//
// After a failed write the content of the disk is unknown. The log then rejects all writes until it
// is reopened.
package wal
