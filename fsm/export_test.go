package fsm

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/holdfast-registry/holdfast/registry"
)

// CheckChanges tells what is wrong with the changes of an entry: every revision
// that it made has one, in order, and whatever they name there was.
func CheckChanges(before uint64, result EntryResult) error {
	if result.Founded {
		return nil // revisions go on from a floor, and there is nothing yet
	}
	if result.GaveUp && len(result.Changes) == 0 {
		return nil // some were left out
	}
	last := before
	for i, c := range result.Changes {
		switch {
		case c.Revision != last && c.Revision != last+1 || c.Revision == before:
			return fmt.Errorf("change %d: revision %d behind revision %d", i, c.Revision, last)
		case c.ProcessID == "" || c.Life == 0 || c.Life > c.Revision:
			return fmt.Errorf("change %d is of life %d of %q at revision %d", i, c.Life, c.ProcessID, c.Revision)
		case !c.Kind.Known():
			return fmt.Errorf("change %d is of kind %v", i, c.Kind)
		case (c.Sequence > 0) != (c.Kind == registry.ChangeAppended || c.Kind == registry.ChangeEnded || c.Kind == registry.ChangeAck):
			return fmt.Errorf("change %d of kind %v has sequence %d", i, c.Kind, c.Sequence)
		}
		last = c.Revision
	}
	if last != result.Revision {
		return fmt.Errorf("the entry went from revision %d to %d, the last change is of %d", before, result.Revision, last)
	}
	return nil
}

// Needs tells which format the rows of a snapshot need, and what in them does.
func (s *Snapshot) Needs() (format uint32, what string) {
	f := &frameWriter{w: io.Discard}
	s.frozen.write(f, new(atomic.Uint64))
	s.frozen.sessions.Scan(func(_ string, row *session) bool {
		for _, kept := range row.answers {
			a := new(answer)
			f.err = errors.Join(f.err, decodeMsgpack(kept.Answer, a))
			f.value(reflect.ValueOf(a))
		}
		return true
	})
	if f.err != nil {
		panic(f.err)
	}
	return f.format, f.what
}

// CheckConsistency tells where what is derived from the rows of the state
// disagrees with them.
func (m *Machine) CheckConsistency() error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	c := consistency{state: m.state, fencings: map[uint64]string{}}
	c.processes()
	c.lines()
	c.permits()
	c.trees()
	c.keys()
	c.locks()
	c.grants()
	c.sessions()
	c.backlog()
	schedules := newSchedules()
	c.state.schedules.rows.Scan(func(_ string, row *Schedule) bool { schedules.put(row); return true })
	c.want(schedules.bytes == c.state.schedules.bytes, "the schedules take %d bytes, counted %d", schedules.bytes, c.state.schedules.bytes)
	outboxBytes := 0
	for _, o := range c.outboxes.rows.Values() {
		outboxBytes += o.memory()
	}
	c.want(outboxBytes == c.outboxes.bytes, "the outboxes take %d bytes, counted %d", outboxBytes, c.outboxes.bytes)
	items := 0
	for _, b := range c.bulks.rows {
		items += b.items()
	}
	c.want(items == c.bulks.items, "the bulks have %d items, counted %d", items, c.bulks.items)
	return errors.Join(c.errs...)
}

type consistency struct {
	*state
	errs []error
	// fencings tells whose lease had which fencing token.
	fencings map[uint64]string
}

// want notes what does not hold.
func (c *consistency) want(holds bool, format string, args ...any) {
	if !holds {
		c.errs = append(c.errs, fmt.Errorf(format, args...))
	}
}

func (c *consistency) processes() {
	s := c.state
	counts := Counts{Processes: s.processes.Len()}
	targeting, bytes, finishedRoots := 0, 0, 0
	again := newQueue()
	s.processes.Scan(func(id string, p *process) bool {
		c.want(p.id == id, "row %q holds the process %q", id, p.id)
		c.want(p.life > 0 && p.life <= p.revision && p.revision <= s.Revision, "%q: life %d, revision %d, counter %d", id, p.life, p.revision, s.Revision)
		running := !p.ended()
		_, ended := s.ended.Get(moment{p.updatedAtMs, id})
		c.want(running == s.running.Contains(id) && ended == (!running && !p.attached()), "%q: state %s, among the running %v, among the ended %v", id, p.status().State, s.running.Contains(id), ended)
		if running {
			counts.Running++
		} else if !p.attached() {
			finishedRoots++
		}
		if p.lease != nil && !p.lock {
			counts.HeldLeases++
		}
		if p.leased() && !p.lock {
			counts.LiveLeases++
		}
		if p.leased() && running && p.common.Disposition == registry.ExternallyOwned {
			counts.HeldLocks++
		}
		if target := p.wakeTarget; target != nil {
			targeting++
			set := s.wakeTargets[target.SessionID]
			c.want(set != nil && set.Contains(id), "%q: not among the processes that wake session %q", id, target.SessionID)
		}
		if f := p.fencing; f > 0 {
			c.want(f <= s.Fencing && c.fencings[f] == "", "%q: fencing token %d, that of %q, the counter is %d", id, f, c.fencings[f], s.Fencing)
			c.fencings[f] = id
		}
		again.move(nil, p)
		c.events(p)
		memory := p.memory()
		for _, e := range p.events {
			memory += e.memory()
		}
		c.want(memory == p.bytes, "%q takes %d bytes, counted %d", id, memory, p.bytes)
		bytes += memory
		return true
	})
	c.want((View{state: s}).Counts() == counts, "counts %+v, there are %+v", (View{state: s}).Counts(), counts)
	c.want(bytes == s.bytes, "the processes take %d bytes, counted %d", bytes, s.bytes)
	c.want(s.ended.Len() == finishedRoots, "%d ended rows of %d", s.ended.Len(), finishedRoots)
	for _, set := range s.wakeTargets {
		targeting -= set.Len()
	}
	c.want(targeting == 0, "wakeTargets lacks %d processes", targeting)
	c.want(again.dump() == s.queue.dump(), "the queue is\n%s\nand should be\n%s", s.queue.dump(), again.dump())
}

// dump is all that is in a queue, as a text.
func (q *queue) dump() string {
	out := fmt.Sprintln("exhausted", q.exhausted.Keys(), "due", q.timers.Items(), q.clockTimers.Items(), "leases", q.held, q.live)
	q.kinds.Scan(func(kind string, of *ofKind) bool {
		out += fmt.Sprintln("kind", kind, of.ids.Keys(), of.running, of.failing, of.locks)
		return true
	})
	for _, h := range q.holders.Items() {
		out += fmt.Sprintln("holder", h.holder, *h.leases)
	}
	for _, id := range slices.Sorted(maps.Keys(q.awaited)) {
		out += fmt.Sprintln("awaited", id, q.awaited[id].Keys())
	}
	return out + fmt.Sprintln("wokenBy", q.wokenBy, "versions", q.versions.Items(), "hosted", q.hosted.Items())
}

// trees derives the indexes of trees from each row alone, without the code that maintains them.
func (c *consistency) trees() {
	s, again := c.state, newTrees()
	s.processes.Scan(func(id string, p *process) bool {
		again.waitBytes += p.waitMemory()
		again.moveInCopies(nil, p)
		move(again.finished, finishedKey{}, p.finishedKey())
		if p.causeID() != "" {
			again.caused.Set(causeKey{p.causeID(), id})
		}
		if !p.attached() {
			return true
		}
		again.children.Set(p.childKey())
		if s.needsCancel(p) {
			again.stopping.Set(p.parent.Life, struct{}{})
		}
		if p.ended() && !p.hasOpenHandler() && s.isOrphan(p) {
			again.orphaned.Set(p.parent.Life, struct{}{})
		}
		for below := p; below.attached() && s.linkedParent(below) != nil; below = s.linkedParent(below) {
			counts := again.descendants[below.parent.Life]
			*countOf(&counts, p.status().State)++
			again.descendants[below.parent.Life] = counts
			if p.pinsTree() {
				again.pins[below.parent.Life]++
			}
		}
		return true
	})
	t := &s.trees
	c.want(slices.Equal(t.copies.Items(), again.copies.Items()), "the lists of copies have %d entries, of %d, or wrong ones", t.copies.Len(), again.copies.Len())
	c.want(slices.Equal(t.finished.Items(), again.finished.Items()), "%d finished children are indexed, of %d, or wrong ones", t.finished.Len(), again.finished.Len())
	c.want(slices.Equal(t.caused.Items(), again.caused.Items()), "%d processes are indexed by cause, of %d", t.caused.Len(), again.caused.Len())
	c.want(slices.Equal(t.children.Items(), again.children.Items()), "%d children are indexed, of %d, or at the wrong stage", t.children.Len(), again.children.Len())
	c.want(slices.Equal(t.stopping.Keys(), again.stopping.Keys()), "the families to cancel are %v, want %v", t.stopping.Keys(), again.stopping.Keys())
	c.want(slices.Equal(t.orphaned.Keys(), again.orphaned.Keys()), "the families to delete are %v, want %v", t.orphaned.Keys(), again.orphaned.Keys())
	c.want(maps.Equal(t.descendants, again.descendants), "the descendants are %v, want %v", t.descendants, again.descendants)
	c.want(maps.Equal(t.pins, again.pins), "the pins are %v, want %v", t.pins, again.pins)
	c.want(t.waitBytes == again.waitBytes, "the waits for children take %d bytes, counted %d", again.waitBytes, t.waitBytes)
}

// keys derives the index of keys from the rows, and checks that only the first of a serial key runs.
func (c *consistency) keys() {
	s, again := c.state, newState()
	s.lines.prunedLeases.Scan(func(lease prunedLease) bool { again.keepLease(lease); return true })
	s.processes.Scan(func(_ string, p *process) bool { again.keyed.move(nil, p); return true })
	c.want(slices.Equal(s.keyed.holders.Items(), again.keyed.holders.Items()), "the holders of keys are %v, want %v", s.keyed.holders.Items(), again.keyed.holders.Items())
	c.want(slices.Equal(s.keyed.waits.Items(), again.keyed.waits.Items()), "the waits between keys are %v, want %v", s.keyed.waits.Items(), again.keyed.waits.Items())
	s.processes.Scan(func(id string, p *process) bool {
		if p.inSerialQueue() {
			first, _ := s.keyed.oldest(serialName(p.serialKey()))
			c.want(p.queuedBehind == (first.life != p.origin()), "%q: queued behind %v, and %q is first", id, p.queuedBehind, first.id)
		}
		return true
	})
	s.reliances.byHolder.Scan(func(row reliance) bool {
		holder, _ := s.processes.Get(row.HolderID)
		cause, _ := s.processes.Get(row.CauseID)
		c.want(holder != nil && cause != nil && !cause.succeeded(), "the reliance %v is obsolete", row)
		again.reliances.put(row)
		return true
	})
	c.want(slices.Equal(s.reliances.byCause.Items(), again.reliances.byCause.Items()), "the reliances by cause are not those by holder")
	s.merges.rows.Scan(func(row *mergeRow) bool {
		p, ok := s.processes.Get(row.ProcessID)
		c.want(ok && p.firstLife() == row.FirstLife, "%q is merged into %q, which is gone", row.ID, row.ProcessID)
		again.merges.put(row)
		return true
	})
	c.want(slices.Equal(s.merges.byID.Values(), again.merges.byID.Values()) && s.merges.bytes == again.merges.bytes, "the merged IDs %v are not those of the rows", s.merges.byID.Keys())
}

// locks derives the index of locks from the rows.
func (c *consistency) locks() {
	x, again := &c.state.locks, newLockIndex()
	c.state.processes.Scan(func(id string, p *process) bool {
		again.move(nil, p)
		c.want(!p.temporary() || p.listedAsLock() && len(p.events) == 0, "%q is temporary, but has events or is no lock", id)
		return true
	})
	c.want(slices.Equal(x.ids.Keys(), again.ids.Keys()), "%d locks are indexed, of %d, or wrong ones", x.ids.Len(), again.ids.Len())
	c.want(slices.Equal(x.deletions.Items(), again.deletions.Items()), "%d deletions of locks are indexed, of %d, or wrong ones", x.deletions.Len(), again.deletions.Len())
	c.want(slices.Equal(x.leasedSlots.Items(), again.leasedSlots.Items()), "the leased slots are %v, want %v", x.leasedSlots.Items(), again.leasedSlots.Items())
}

// lines makes the tree anew from the rows, and compares its sums.
func (c *consistency) lines() {
	rebuilt := newState()
	l, again := c.state.lines, rebuilt.lines
	if l.cursor != nil {
		return
	}
	again.limits, again.turns, again.starvation = l.limits, l.turns, l.starvation
	l.histories.Scan(func(_ string, history grantHistory) bool {
		key, _ := l.keys.Get(history.Key)
		c.want(key != nil && key.processes > 0, "the key %q has a history and no process", history.Key)
		again.putHistory(history)
		return true
	})
	l.windows.Scan(func(_ string, w window) bool { again.putWindow(w); return true })
	l.prunedLeases.Scan(func(lease prunedLease) bool { rebuilt.keepLease(lease); return true })
	c.state.processes.Reverse(func(_ string, p *process) bool {
		if !p.lock || c.state.Format < LockFormat {
			again.move(nil, p, c.state.Format)
			again.moveShares(nil, p)
		}
		return true
	})
	l.permits.rows.Scan(func(w *permit) bool { again.putPermit(nil, w); return true })
	c.want(l.permits.dump() == again.permits.dump(), "the permits are\n%s\nand should be\n%s", l.permits.dump(), again.permits.dump())
	got, want := l.dump(), again.dump()
	c.want(got == want, "the lines are\n%s\nand should be\n%s", got, want)
}

// dump has the parts of the lines that do not depend on the shape of the tree, as a text.
func (l *lines) dump() string {
	var out strings.Builder
	strayBranches := len(l.branches)
	l.keys.Scan(func(name string, key *limitKey) bool {
		sum := key.summary()
		fmt.Fprintln(&out, name, key.processes, key.bytes, key.leases, key.lines, sum.due, sum.oldestDueMs, key.steps)
		if key.lines > 0 {
			fmt.Fprintln(&out, key.keyCapacity)
		}
		if strings.HasPrefix(name, registry.KindKeyPrefix) {
			fmt.Fprintln(&out, sum.ready, sum.oldestReadyMs, sum.next.since, sum.next.life)
		}
		strayBranches -= len(key.branches)
		return true
	})
	l.all.Scan(func(its *line) bool { fmt.Fprintln(&out, its.id, its.turnKey, its.byLife.Keys()); return true })
	next, _ := l.next(demand{largeValues: true})
	started, _ := l.next(demand{startedFirst: true, largeValues: true})
	fmt.Fprintln(&out, next, started, l.timers.Items(), strayBranches, l.recentGrants)
	return out.String()
}

// events makes the index of a log anew and compares.
func (c *consistency) events(p *process) {
	id, again := p.id, p.indexEvents()
	var terminal *event
	for i, e := range p.events {
		c.want(e.Sequence == uint64(i)+1 && e.ProcessID == id, "%q: event %d is event %d of %q", id, i+1, e.Sequence, e.ProcessID)
		c.want(e.OccurredAtMs <= c.ClockMs && (i == 0 || e.OccurredAtMs >= p.events[i-1].OccurredAtMs), "%q: event %d occurred at %d, out of order", id, e.Sequence, e.OccurredAtMs)
		if e.Semantics.Terminal != nil {
			c.want(terminal == nil, "%q: ended again by event %d", id, e.Sequence)
			terminal = e
		}
		c.want(e.ReplayKey == "" || p.withKey(e.ReplayKey) == e, "%q: another event than %d has its replay key", id, e.Sequence)
	}
	c.want(terminal == p.terminal, "%q: state %s does not follow from its events", id, p.status().State)
	c.want(p.acks == nil || p.acks.Len() > 0, "%q: an empty set of acks", id)
	c.want((p.index != nil) == (len(p.events) > maxUnindexed), "%q: %d events, index: %v", id, len(p.events), p.index != nil)
	if p.index == nil {
		return
	}
	c.want(slices.Equal(again.wakes.Keys(), p.index.wakes.Keys()), "%q: wakes %v, want %v", id, p.index.wakes.Keys(), again.wakes.Keys())
	c.want(maps.Equal(again.byReplayKey, p.index.byReplayKey), "%q: %d replay keys, want %d", id, len(p.index.byReplayKey), len(again.byReplayKey))
	c.want(reflect.DeepEqual(again.byType, p.index.byType), "%q: sequences by type %v, want %v", id, p.index.byType, again.byType)
}

// backlog checks that every entry has its generation, in the table of processes or else of its own.
func (c *consistency) backlog() {
	a, again := &c.archive, newArchive(0)
	a.backlog.Scan(func(position uint64, f *finish) bool {
		again.add(f)
		p := c.generationOf(f)
		c.want(position == a.Cursor.Position+uint64(again.backlog.Len()), "the backlog has position %d after %d others", position, again.backlog.Len()-1)
		c.want(p != nil && p.over() && a.find(p) == f, "the finish of %q has no finished generation", f.ProcessID)
		c.want((f.removed == nil) == (c.inLife(f.ProcessID, f.Life) != nil), "the finish of %q is retained twice", f.ProcessID)
		return true
	})
	c.want(a.bytes == again.bytes && a.sizes == again.sizes && a.byGeneration.Len() == a.backlog.Len(), "the backlog takes %d bytes, counted %d", again.bytes, a.bytes)
	c.want(a.ID == "" || a.Last == a.Cursor.Position+uint64(a.backlog.Len()), "the backlog does not end at %d", a.Last)
}

func (c *consistency) grants() {
	t := &c.state.grants
	counts, bytes := map[string]int{}, 0
	t.byScope.Scan(func(g *grant) bool {
		bytes += g.memory()
		counts[g.Scope.SessionID]++
		_, found := c.state.processes.Get(g.ProcessID)
		same, _ := t.byProcess.Get(g)
		c.want(found && same == g, "%v holds %q, which there is: %v, and which knows: %v", g.Scope, g.ProcessID, found, same == g)
		return true
	})
	c.want(bytes == t.bytes, "the grants take %d bytes, counted %d", bytes, t.bytes)
	c.want(t.byProcess.Len() == t.byScope.Len(), "%d grants, %d by process", t.byScope.Len(), t.byProcess.Len())
	c.want(maps.Equal(counts, t.ofSession), "grants of sessions %v, counted %v", counts, t.ofSession)
}

func (c *consistency) sessions() {
	again := newSessions()
	c.state.sessions.rows.Scan(func(id string, row *session) bool {
		var bytes uint64
		for i, a := range row.answers {
			bytes += uint64(len(a.Answer))
			c.want(a.Sequence >= row.Floor && (i == 0 || a.Sequence > row.answers[i-1].Sequence),
				"session %x: the answer to %d is out of order, the floor is %d", id, a.Sequence, row.Floor)
		}
		c.want(string(row.ID[:]) == id && bytes == row.bytes, "session %x: holds %x with %d bytes of answers, counted %d", id, row.ID, bytes, row.bytes)
		again.put(row)
		return true
	})
	same := func(a, b *sessionGroup) bool {
		return a != nil && b != nil && a.bytes == b.bytes && slices.Equal(a.ends.Items(), b.ends.Items()) && slices.Equal(a.unused.Items(), b.unused.Items())
	}
	c.want(same(again.all, c.state.sessions.all) && maps.EqualFunc(again.ofOwner, c.state.sessions.ofOwner, same), "the sessions are not in order")
}
