package simtest

import (
	"context"
	"log/slog"
	"sync"
)

// invariants holds what the nodes have done so far, for the checks that run while they do it.
type invariants struct {
	mu sync.Mutex
	// leaders has the node that replicated in each term.
	leaders  map[uint64]string
	installs map[installation]int
}

// installation is a snapshot that a follower has acknowledged.
type installation struct {
	follower    string
	term, index uint64
}

// maxInstalls is how often a follower may need the same snapshot from the same leader.
const maxInstalls = 3

// leads checks that no other node has acted as the leader of a term.
func (p *process) leads(term uint64) {
	if p.exited() {
		return
	}
	s := p.simulation
	s.invariants.mu.Lock()
	defer s.invariants.mu.Unlock()
	switch first := s.invariants.leaders[term]; first {
	case p.id:
	case "":
		s.invariants.leaders[term] = p.id
		s.count("leader changes")
	default:
		s.violated("term %d has two leaders: %s and %s", term, first, p.id)
	}
}

// installed checks that a snapshot lets its follower catch up.
func (p *process) installed(i installation) {
	s := p.simulation
	s.count("snapshot transfers")
	s.invariants.mu.Lock()
	defer s.invariants.mu.Unlock()
	s.invariants.installs[i]++
	if s.invariants.installs[i] > maxInstalls {
		s.violated("%s receives the same snapshot again and again: index %d, from %s", i.follower, i.index, p.id)
	}
}

// wroteSnapshot checks that a snapshot has something new.
func (p *process) wroteSnapshot(index uint64) {
	p.simulation.count("snapshots")
	if p.snapshotIndex.Swap(index) == index {
		p.simulation.violated("%s rewrites its snapshot at index %d", p.id, index)
	}
	if pause := p.afterSnapshot.Load(); pause != nil {
		(*pause)()
	}
}

// nodeLog is the [slog.Handler] of a node. It traces each line, and reports alarms: no fault here
// justifies one that does not also stop the node.
type nodeLog struct{ *process }

func (l nodeLog) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo && !l.exited()
}

func (l nodeLog) WithAttrs([]slog.Attr) slog.Handler { return l }
func (l nodeLog) WithGroup(string) slog.Handler      { return l }

func (l nodeLog) Handle(_ context.Context, record slog.Record) error {
	var attrs []slog.Attr
	record.Attrs(func(a slog.Attr) bool {
		attrs = append(attrs, a)
		return true
	})
	l.simulation.trace.printf("%s: %s %v", l.id, record.Message, attrs)
	for _, a := range attrs {
		switch {
		case a.Key == "watchdog":
			l.simulation.violated("%s raises an alarm: %s %v", l.id, record.Message, attrs)
		case a.Key == "index" && record.Message == "wrote a snapshot":
			l.wroteSnapshot(a.Value.Uint64())
		}
	}
	return nil
}
