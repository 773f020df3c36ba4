package simtest

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
)

// stormFaults are what storms consist of. The first two cause elections, and one that is listed twice is
// twice as likely.
var stormFaults = []fault{
	{name: "isolate", begin: (*simulation).isolate},
	{name: "transfer", begin: (*simulation).beginTransfer},
	{name: "blocked-messages", begin: (*simulation).blockMessages},
	{name: "blocked-messages", begin: (*simulation).blockMessages},
	{name: "slow-disk", begin: (*simulation).slowDisk},
	{name: "broken-disk", begin: (*simulation).breakDisk},
	{name: "torn-append", begin: (*simulation).tearAppend},
	{name: "slow-goroutines", begin: (*simulation).slowGoroutines},
	{name: "crash", begin: (*simulation).crashNode},
	{name: "writes", begin: (*simulation).beginWrites},
	{name: "slow-snapshot", begin: (*simulation).beginSnapshot},
	{name: "compaction", begin: (*simulation).compactBehind},
}

// storm injects a random sequence of faults, without waiting for the cluster to recover in between. Each
// storm has its own pace and its own mix.
func (s *simulation) storm(*member) {
	const steps = 20
	// Most bugs need elections.
	mix := []fault{choose(s.random, stormFaults[:2]...)}
	for range 1 + s.random.IntN(4) {
		mix = append(mix, choose(s.random, stormFaults...))
	}
	pace := choose(s.random, s.settings.Heartbeat/3, 2*s.settings.Heartbeat, 4*s.settings.Heartbeat)
	overlap := 1 + s.random.IntN(4)
	triggers := choose(s.random, nil, []kind{installSnapshot}, []kind{installSnapshot, vote}, []kind{installSnapshot, vote, timeoutNow})
	focus := choose(s.random, s.members...)
	lasting := s.beginLastingFaults(focus)
	var heals []func()
	for range steps {
		victim := s.awaitMessage(triggers, between(s.random, 0, pace))
		if victim == nil {
			victim = choose(s.random, focus, cmp.Or(s.leader(), focus), choose(s.random, s.members...))
		}
		if len(heals) == overlap {
			i := s.random.IntN(len(heals))
			heals[i]()
			heals = slices.Delete(heals, i, i+1)
		}
		f := choose(s.random, mix...)
		s.trace.printf("%s strikes %s", f.name, victim.id)
		heals = append(heals, f.begin(s, victim))
		s.startAll()
	}
	for _, heal := range slices.Concat(heals, lasting) {
		heal()
	}
	s.rotateLeadership()
}

// beginLastingFaults draws the conditions under which all steps of a storm happen.
func (s *simulation) beginLastingFaults(focus *member) (heals []func()) {
	for range s.random.IntN(3) {
		heals = append(heals, s.blockMessages(focus))
	}
	if s.random.IntN(3) == 0 {
		s.trace.printf("all disks are slow")
		for _, m := range s.members {
			heals = append(heals, s.slowDisk(m))
		}
	}
	return heals
}

// awaitMessage returns one party of the next call of these kinds, about when the response arrives, or nil
// after limit. A fault at a random time would rarely hit an election, which takes milliseconds.
func (s *simulation) awaitMessage(kinds []kind, limit time.Duration) *member {
	seen := make(chan message, 1)
	defer s.messages.intercept(func(m message) error {
		if m.response && slices.Contains(kinds, m.kind) {
			select {
			case seen <- m:
				time.Sleep(time.Microsecond)
			default:
			}
		}
		return nil
	})()
	select {
	case m := <-seen:
		time.Sleep(choose(s.random, 0, 0, 3*simnet.MaxLatency))
		for _, party := range s.others(nil) {
			if m.involves(party.id) {
				return party
			}
		}
	case <-time.After(limit):
	}
	return nil
}

// rotateLeadership checks that every node can still lead. A restart by a later fault would hide a node
// that is stuck.
func (s *simulation) rotateLeadership() {
	for _, next := range s.others(nil) {
		if leader := s.awaitRecovery("a storm"); leader != next {
			s.transfer(leader, next)
		}
	}
}

// blockMessages delays or drops some kinds of Raft messages from or to a node, and lets the others pass.
func (s *simulation) blockMessages(victim *member) (heal func()) {
	kinds := []kind{heartbeat, appendEntries, installSnapshot, preVote, vote, timeoutNow}
	s.random.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	// Calls that need the disk can be stuck while heartbeats pass, so those sets are the most likely.
	kinds = choose(s.random, kinds[:1], kinds[:3], []kind{appendEntries}, []kind{appendEntries, vote}, []kind{appendEntries, installSnapshot, vote})
	direction := choose(s.random, "from", "to", "from or to", "from or to")
	phase := choose(s.random, "requests", "responses", "requests and responses")
	effect := choose(s.random, "dropped", "mostly dropped", "held", "late")
	s.trace.printf("the %s of the calls %v %s %s are %s", phase, kinds, direction, victim.id, effect)
	matches := func(m message) bool {
		involved := m.from == victim.id && direction != "to" || m.to == victim.id && direction != "from"
		inPhase := m.response && phase != "requests" || !m.response && phase != "responses"
		return involved && inPhase && slices.Contains(kinds, m.kind)
	}
	switch effect {
	case "dropped":
		return s.messages.drop(matches)
	case "mostly dropped":
		return s.messages.drop(func(m message) bool { return matches(m) && rand.IntN(5) > 0 })
	case "held":
		return s.messages.hold(matches)
	}
	return s.messages.intercept(func(m message) error {
		if matches(m) {
			time.Sleep(rand.N(2 * s.settings.Heartbeat))
		}
		return nil
	})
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
	n := 1 + s.random.IntN(2*s.settings.TrailingLogs)
	s.onLeader(func(p *process) { p.appendEntries(n) })
	return nothing
}

// beginSnapshot has a node write a snapshot, and compact its log only some seconds later.
func (s *simulation) beginSnapshot(victim *member) (heal func()) {
	if victim.running() && victim.snapshotRequests.Load() == 0 {
		until := time.Now().Add(between(s.random, 0, 10*time.Second))
		victim.afterSnapshot.Store(new(func() { time.Sleep(time.Until(until)) }))
		s.background.Go(victim.takeSnapshot)
	}
	return nothing
}
