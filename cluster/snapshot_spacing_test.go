package cluster

import (
	"math"
	"testing"
)

const (
	mib = 1 << 20
	gib = 1 << 30
)

// filled returns the settings as a node uses them.
func filled(c Config) *Config {
	c.fillCompaction()
	return &c
}

func TestScaledSpacing(t *testing.T) {
	large := snapshotBase{fileBytes: 4 * gib, stateBytes: 4 * gib}
	small := spacing{threshold{256 * mib, 320 * mib}, threshold{65_536, 81_920}, true}
	bytes, entries := threshold{4 * gib, 5 * gib}, threshold{16 * 65_536, 20 * 65_536}
	for name, test := range map[string]struct {
		config Config
		base   snapshotBase
		state  uint64
		want   spacing
	}{
		"no snapshot yet":      {Config{}, snapshotBase{}, 4 * gib, small},
		"small state":          {Config{}, snapshotBase{mib, 100 * mib}, 100 * mib, small},
		"large state":          {Config{}, large, 4 * gib, spacing{bytes, entries, true}},
		"growing state":        {Config{}, large, 7 * gib, spacing{bytes, entries, true}},
		"pruned state":         {Config{}, large, mib, small},
		"compressible state":   {Config{}, snapshotBase{mib, 8 * gib}, 8 * gib, spacing{bytes, entries, true}},
		"bytes are set":        {Config{Limits: Limits{LogBytes: 256 * mib}}, large, 4 * gib, spacing{exactly(256 * mib), entries, false}},
		"entries are set":      {Config{SnapshotEntries: 65_536}, large, 4 * gib, spacing{bytes, exactly(65_536), true}},
		"trailing logs set":    {Config{TrailingLogs: 131_072}, large, 4 * gib, spacing{bytes, entries, false}},
		"trailing bytes set":   {Config{Limits: Limits{TrailingBytes: gib}}, large, 4 * gib, spacing{bytes, entries, false}},
		"the largest settings": {Config{SnapshotEntries: math.MaxUint64, Limits: Limits{LogBytes: math.MaxUint64}}, large, 4 * gib, spacing{exactly(math.MaxUint64), exactly(math.MaxUint64), false}},
	} {
		if got := filled(test.config).scaledSpacing(test.base, test.state); got != test.want {
			t.Errorf("%s: %+v, want %+v", name, got, test.want)
		}
	}
}

// The disk advice of the manual is six times the state, plus 2 GiB.
func TestShortfall_AdvisedDiskSufficesThroughoutACycle(t *testing.T) {
	c := filled(Config{})
	for _, state := range []uint64{mib, 300 * mib, gib, 3 * gib, 24 * gib} {
		for _, file := range []uint64{state, state / 4} {
			s := c.scaledSpacing(snapshotBase{file, state}, state)
			for _, grown := range []uint64{0, s.bytes.due / 2, s.bytes.latest} {
				log := max(s.bytes.latest, defaultTrailingBytes) + grown
				use := diskUse{free: 6*state + 2*gib - 2*file - log, log: log, grown: grown, snapshot: file, state: state}
				if short := c.shortfall(s, use); short > 0 {
					t.Errorf("%+v: %d bytes are missing", use, short)
				}
			}
		}
	}
}

func TestShortfall_DoesNotChangeWithCompaction(t *testing.T) {
	c := filled(Config{})
	s := c.scaledSpacing(snapshotBase{4 * gib, 4 * gib}, 4*gib)
	// Beside the two snapshots, it takes 10 GiB of log, the next snapshot, and half as much again.
	const room, want = 12 * gib, 4 * gib
	for _, use := range []diskUse{{log: gib}, {log: 5 * gib}, {log: 9 * gib, grown: 4 * gib}} {
		use.free, use.snapshot, use.state = room-use.log, 4*gib, 4*gib
		if got := c.shortfall(s, use); got != want {
			t.Errorf("%+v: %d bytes are missing, want %d", use, got, want)
		}
	}
}

func TestLogGrowth_RestoreOvertakesSnapshot(t *testing.T) {
	var g logGrowth
	g.add(100)
	written := g.mark(1)
	g.add(20)
	g.mark(2)(7)
	g.add(3)
	written(5)
	if base, bytes := g.read(); base != (snapshotBase{7, 2}) || bytes != 3 {
		t.Errorf("%d bytes after %+v, want 3 after the restored snapshot", bytes, base)
	}
}
