// Package powerloss provides file systems that discard unsynced data on a simulated power loss.
// They are held in the harness's memory and served through FUSE, which needs root and /dev/fuse on
// Linux.
//
// A disk has two states: the visible one, and the durable one that survives a power loss. The rules
// below make data durable. They are the minimum that POSIX guarantees, and weaker than those of
// ext4, xfs or btrfs, so software that is correct here is also correct there:
//
//   - fsync and fdatasync of a file persist its content and length, but not its directory entry.
//   - fsync of a directory persists its entries, whether created, renamed or removed, but neither
//     the entries of subdirectories nor the content of any file.
//   - Anything else survives at random, or is lost entirely. Each dirty 4 KiB page is lost,
//     persisted, or torn at a 512-byte sector boundary. A changed length is the old or the new one.
//     Of the changes to a directory's entries, a prefix survives.
//   - Data that a failed sync did not write is lost, unless it is written again.
//   - A rename within a directory is atomic. A rename across directories fails with EXDEV.
package powerloss
