package simtest

import (
	"slices"
	"time"
)

// stormFaults are what storms consist of. None of them blocks, so that they overlap closely.
var stormFaults = []fault{
	{name: "blocked-messages", begin: (*simulation).blockMessages},
	{name: "isolate", begin: (*simulation).isolate},
	{name: "slow-disk", begin: (*simulation).slowDisk},
	{name: "broken-disk", begin: (*simulation).breakDisk},
	{name: "torn-append", begin: (*simulation).tearAppend},
	{name: "slow-goroutines", begin: (*simulation).slowGoroutines},
	{name: "crash", begin: (*simulation).crashNode},
	{name: "transfer", begin: (*simulation).beginTransfer},
	{name: "writes", begin: (*simulation).beginWrites},
	{name: "slow-snapshot", begin: (*simulation).beginSnapshot},
}

// storm injects a random sequence of faults, without waiting for the cluster to recover in between. Each
// storm has its own pace and its own mix.
func (s *simulation) storm(*member) {
	const steps = 30
	mix := []fault{stormFaults[0]}
	for range 2 + s.random.IntN(5) {
		mix = append(mix, choose(s.random, stormFaults...))
	}
	pace := choose(s.random, 300*time.Millisecond, time.Second, 3*time.Second)
	overlap := 2 + s.random.IntN(5)
	var heals []func()
	for range steps {
		f, victim := choose(s.random, mix...), choose(s.random, s.members...)
		s.trace.printf("%s strikes %s", f.name, victim.id)
		heals = append(heals, f.begin(s, victim))
		time.Sleep(between(s.random, 0, pace))
		if len(heals) >= overlap {
			i := s.random.IntN(len(heals))
			heals[i]()
			heals = slices.Delete(heals, i, i+1)
		}
		for _, m := range s.members {
			s.start(m)
		}
	}
	for _, heal := range heals {
		heal()
	}
}

// blockMessages delays or drops some kinds of Raft messages from or to a node, and lets the others pass.
func (s *simulation) blockMessages(victim *member) (heal func()) {
	var kinds []kind
	for k := range timeoutNow + 1 {
		if s.random.IntN(2) == 0 {
			kinds = append(kinds, k)
		}
	}
	outgoing, responses, delays := s.random.IntN(2) == 0, s.random.IntN(2) == 0, s.random.IntN(2) == 0
	s.trace.printf("kinds %v, outgoing %t, responses %t, delayed %t", kinds, outgoing, responses, delays)
	matches := func(m message) bool {
		return m.involves(victim.id) && (m.from == victim.id) == outgoing && m.response == responses && slices.Contains(kinds, m.kind)
	}
	if delays {
		return s.messages.hold(matches)
	}
	return s.messages.drop(matches)
}

// onLeader calls f in the background, if a node leads.
func (s *simulation) onLeader(f func(*process)) {
	if leader := s.leader(); leader != nil {
		p := leader.process
		s.background.Go(func() { f(p) })
	}
}

func (s *simulation) beginTransfer(target *member) (heal func()) {
	s.onLeader(func(p *process) { p.transferTo(target.id) })
	return nothing
}

func (s *simulation) beginWrites(*member) (heal func()) {
	n := 1 + s.random.IntN(s.settings.TrailingLogs)
	s.onLeader(func(p *process) { p.appendEntries(n) })
	return nothing
}

// beginSnapshot has a node write a snapshot, and compact its log only when the fault is healed.
func (s *simulation) beginSnapshot(victim *member) (heal func()) {
	if !victim.running() {
		return nothing
	}
	p, written := victim.process, make(chan struct{})
	p.afterSnapshot.Store(new(func() {
		select {
		case <-written:
		case <-s.ctx.Done():
		}
	}))
	s.background.Go(p.takeSnapshot)
	return func() { close(written) }
}
