package cluster

import "sync"

// snapshotBase describes the newest snapshot that this node has written or restored.
type snapshotBase struct {
	// fileBytes is its compressed size, and stateBytes the size in memory of the state in it.
	fileBytes, stateBytes uint64
}

// logGrowth measures the log that a restart would have to replay. It counts entries as they are
// applied, not as they are appended, so the replay after a restart rebuilds the count, and a
// snapshot is never due for entries that it could not cover yet.
type logGrowth struct {
	mu   sync.Mutex
	base snapshotBase
	// applied is the size of all entries applied since startup, and covered is its value at base.
	applied, covered uint64
	// marks counts the calls of mark, and baseMark is the one that base came from.
	marks, baseMark uint64
}

func (g *logGrowth) add(bytes uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.applied += bytes
}

// mark notes a snapshot of the state as it is now. The result is called once that is on disk.
func (g *logGrowth) mark(stateBytes uint64) (stored func(fileBytes uint64)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.marks++
	mark, covered := g.marks, g.applied
	return func(fileBytes uint64) {
		g.mu.Lock()
		defer g.mu.Unlock()
		// A later snapshot from the leader may have been restored in the meantime.
		if mark > g.baseMark {
			g.base, g.baseMark, g.covered = snapshotBase{fileBytes, stateBytes}, mark, covered
		}
	}
}

// read returns the newest snapshot, and the size of the entries applied after it.
func (g *logGrowth) read() (base snapshotBase, bytes uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.base, g.applied - g.covered
}

// bytes returns the size of the entries applied after the newest snapshot.
func (g *logGrowth) bytes() uint64 {
	_, bytes := g.read()
	return bytes
}

// threshold is an amount of log, in bytes or entries. From due on, a node takes a snapshot as soon
// as no other member is taking one. From latest on, it no longer waits.
type threshold struct {
	due, latest uint64
}

func exactly(amount uint64) threshold { return threshold{amount, amount} }

// staggered leaves a quarter more for waiting. A snapshot is written many times faster than the log
// grows, unless the node is saturated, so that is enough for the turns of the other members.
func staggered(amount uint64) threshold { return threshold{amount, amount + amount/4} }

// spacing is how much log a node lets grow between two snapshots; see ADR 0047.
type spacing struct {
	bytes, entries threshold
	// keepsPrevious makes compaction retain the log back to the previous snapshot, so that the node
	// can still start if the newest one is corrupt.
	keepsPrevious bool
}

// unsetCompaction records which settings of log compaction were left at their defaults. Only those
// follow the size of the state.
type unsetCompaction struct {
	bytes, entries, trailing bool
}

// fixedSpacing returns the settings as they are, which needs the least disk space.
func (c *Config) fixedSpacing() spacing {
	return spacing{bytes: exactly(c.Limits.LogBytes), entries: exactly(c.SnapshotEntries)}
}

// scaledSpacing returns the spacing after the snapshot base, for a state that now has stateBytes.
//
// A log as large as the last snapshot keeps the bytes written for snapshots below two for each byte
// of log, even if all of it stays in the state. A state that compresses well still costs the time to
// encode it, so it counts with at least half of its size in memory. A state that has shrunk since is
// cheap to write, so it does not wait for the size that it once had.
func (c *Config) scaledSpacing(base snapshotBase, stateBytes uint64) spacing {
	size := min(max(base.fileBytes, base.stateBytes/2), stateBytes)
	s := c.fixedSpacing()
	if c.unset.bytes {
		s.bytes = staggered(max(c.Limits.LogBytes, size))
		s.keepsPrevious = c.unset.trailing
	}
	if c.unset.entries {
		s.entries = staggered(max(c.SnapshotEntries, size/(defaultLogBytes/defaultSnapshotEntries)))
	}
	return s
}

// diskUse is what decides whether a disk has room for a spacing. All fields are in bytes.
type diskUse struct {
	free uint64
	// log is the size of the log's files, and grown that of the entries after the newest snapshot.
	log, grown uint64
	// snapshot is the size of the newest snapshot's file, and state that of the state in memory.
	snapshot, state uint64
}

// shortfall returns how much free space is missing to let the log grow as far as s allows, and then
// write a snapshot. A full disk stops the node, so the estimates are generous. The log counts with
// its largest size rather than its present one, so that a compaction does not change the result.
func (c *Config) shortfall(s spacing, use diskUse) uint64 {
	longest := s.bytes.latest
	// An entry limit is usually reached before a byte limit that was set very high.
	if !c.unset.bytes {
		longest = min(longest, max(defaultLogBytes, use.state))
	}
	growth := excess(longest, use.grown)
	if s.keepsPrevious {
		growth = max(growth, excess(2*longest, use.log))
	}
	next := min(use.snapshot+max(longest, use.grown), use.state)
	// The log keeps growing while the snapshot is written.
	meanwhile := max(defaultLogBytes, next/2)
	return excess(growth+next+meanwhile, use.free)
}

// excess returns by how much a exceeds b, or 0.
func excess(a, b uint64) uint64 { return a - min(a, b) }
