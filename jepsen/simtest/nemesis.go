package simtest

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

const (
	// faultInterval is the mean time from one fault to the next.
	faultInterval = 30 * time.Second
	// recoveryLimit is how long the cluster has to serve, and its followers to catch up, after a fault.
	recoveryLimit = 45 * time.Second
	// A leader applies retention rules only after it has led for ten minutes. From calmAfter on, faults
	// therefore spare the leader until it has led for calmFor.
	calmAfter, calmFor = 20 * time.Minute, 12 * time.Minute
)

// fault is one kind of fault. Exactly one of its functions is set.
type fault struct {
	name string
	// begin injects a fault that lasts until heal is called, and that others may overlap.
	begin func(s *simulation, victim *member) (heal func())
	// script takes a healthy cluster through a sequence of faults, and removes them.
	script func(s *simulation, leader *member)
	// mild faults do not depose the leader if the victim is a follower.
	mild bool
}

// faults lists every kind of fault.
var faults = []fault{
	{name: "crash", begin: (*simulation).crashNode, mild: true},
	{name: "crash-in-append", begin: (*simulation).crashInAppend, mild: true},
	{name: "crash-all", begin: (*simulation).crashAll},
	{name: "restart", begin: (*simulation).restartNode, mild: true},
	{name: "isolate", begin: (*simulation).isolate, mild: true},
	{name: "one-way", begin: (*simulation).cutOneWay, mild: true},
	{name: "bridge", begin: (*simulation).cutOneLink},
	{name: "slow-network", begin: (*simulation).slowNetwork, mild: true},
	{name: "lost-messages", begin: (*simulation).loseMessages, mild: true},
	{name: "late-messages", begin: (*simulation).delayMessages, mild: true},
	{name: "reset", begin: (*simulation).resetConnections, mild: true},
	{name: "compaction", begin: (*simulation).compactBehind, mild: true},
	{name: "transfer", begin: (*simulation).moveLeadership},
	{name: "worker-crash", begin: (*simulation).crashWorker, mild: true},
	{name: "worker-restart", begin: (*simulation).restartWorker, mild: true},
	{name: "worker-isolate", begin: (*simulation).isolateWorker, mild: true},
	{name: "replace-member", script: (*simulation).replaceMember},
	{name: "disk-stall", script: (*simulation).stallDisk},
	{name: "late-votes", script: (*simulation).delayVotes},
	{name: "half-vote", script: (*simulation).crashInVote},
	{name: "stuck-transfer", script: (*simulation).interruptTransfers},
	{name: "stale-entry", script: (*simulation).rejoinDuringTakeover},
	{name: "disk-error", script: (*simulation).failAppend},
	{name: "failover", script: (*simulation).crashLeaderOfLaggard},
	{name: "old-snapshot", script: (*simulation).sendOldSnapshot},
	{name: "idle-snapshot", script: (*simulation).isolateAfterSnapshot},
}

// injectFaults injects faults until ctx is done. It deals them from a shuffled deck, so that every
// kind occurs in every hour.
func (s *simulation) injectFaults(ctx context.Context) {
	all, interval := faults, faultInterval
	if len(s.Faults) > 0 {
		all = slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return !slices.Contains(s.Faults, f.name) })
		interval = 0
		if len(all) != len(s.Faults) {
			s.abort("one of the faults %q does not exist", s.Faults)
		}
	}
	var deck []fault
	began, retentionChecked := time.Now(), len(s.Faults) > 0
	term, termBegan := uint64(0), began
	for retry.Sleep(ctx, between(s.random, time.Second, 5*time.Second)+max(0, time.Duration(s.lastFault)*interval-time.Since(began))) {
		leader := s.awaitRecovery("a pause")
		if leader.CurrentTerm() != term {
			term, termBegan = leader.CurrentTerm(), time.Now()
		}
		s.spareLeader = !retentionChecked && time.Since(began) > calmAfter
		if s.spareLeader && time.Since(termBegan) > calmFor {
			s.jobs.checkRetention()
			retentionChecked = true
		}
		if s.spareLeader {
			s.inject(leader, s.draw(func(f fault) bool { return f.mild }))
			continue
		}
		if len(deck) == 0 {
			deck = slices.Clone(all)
			s.random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		}
		chosen := []fault{deck[0]}
		deck = deck[1:]
		if chosen[0].begin != nil && len(s.Faults) == 0 && s.random.IntN(3) == 0 {
			chosen = append(chosen, s.draw(func(f fault) bool { return f.begin != nil && f.name != chosen[0].name }))
		}
		s.inject(leader, chosen...)
	}
	s.awaitRecovery("the last fault")
}

func (s *simulation) draw(suits func(fault) bool) fault {
	for {
		if f := faults[s.random.IntN(len(faults))]; suits(f) {
			return f
		}
	}
}

// inject injects overlapping faults, heals them, and checks that the cluster recovers.
func (s *simulation) inject(leader *member, chosen ...fault) {
	s.lastFault += len(chosen)
	record := history.Fault{Number: s.lastFault}
	for _, f := range chosen {
		record.Name += f.name + " "
		s.count("faults")
		s.count("fault " + f.name)
	}
	enter := func(phase history.Phase) {
		record.Phase = phase
		s.faulty.Store(phase != history.Recovered)
		s.recorder.Fault(record)
		s.trace.printf("=== fault %d, %s%s", record.Number, record.Name, phase)
	}
	enter(history.Begin)
	for _, heal := range s.begin(leader, chosen) {
		heal()
	}
	enter(history.End)
	s.awaitRecovery(fmt.Sprintf("fault %d (%s)", record.Number, record.Name))
	enter(history.Recovered)
	// A later snapshot transfer would hide a divergence, but hashing is too slow for every fault.
	if chosen[0].script != nil {
		s.compareReplicas()
	}
}

// begin injects faults and lets them last.
func (s *simulation) begin(leader *member, chosen []fault) (heals []func()) {
	if script := chosen[0].script; script != nil {
		s.trace.printf("%s is the leader", leader.id)
		script(s, leader)
		return nil
	}
	for _, f := range chosen {
		victim := leader
		if s.spareLeader || s.random.IntN(2) == 0 {
			victim = s.others(leader)[0]
		}
		s.trace.printf("%s strikes %s", f.name, victim.id)
		heals = append(heals, f.begin(s, victim))
		time.Sleep(between(s.random, 0, 2*time.Second))
	}
	s.checkFindings()
	// Half of the faults end during an election, and the others outlast leases and timeouts.
	if s.random.IntN(2) == 0 {
		time.Sleep(between(s.random, 0, 25*time.Second))
	}
	return heals
}

// checkFindings checks that a fault is not mistaken for clock skew: all nodes share one clock.
func (s *simulation) checkFindings() {
	m := s.others(nil)[0]
	if !m.running() {
		return
	}
	status, _ := m.ClusterStatus(s.ctx) // a failure leaves no findings
	for _, finding := range status.Findings {
		if finding.Check == "clock" {
			s.violated("%s reports clock skew: %+v", m.id, finding)
		}
	}
}

// awaitRecovery checks that a write succeeds and that every member applies it. It restarts the nodes
// that are down, and returns the leader.
func (s *simulation) awaitRecovery(after string) (leader *member) {
	var written uint64
	recovered := s.await(recoveryLimit, func() bool {
		for _, m := range s.members {
			s.start(m)
		}
		leader = s.leader()
		if leader == nil {
			return false
		}
		if written == 0 && s.write() {
			written = leader.status().AppliedIndex
		}
		lags := func(m *member) bool { return m.status().AppliedIndex < written }
		return written > 0 && leader.serves() && !slices.ContainsFunc(s.members, lags)
	})
	if recovered {
		return leader
	}
	problem := "a follower does not catch up"
	if written == 0 {
		problem = "no write succeeds"
	}
	var states []string
	for _, m := range s.members {
		status := m.status()
		states = append(states, fmt.Sprintf("%s is %s in term %d and has applied %d of %d", m.id, status.Role, status.Term, status.AppliedIndex, status.LastLogIndex))
	}
	s.abort("%s within %v after %s: %q", problem, recoveryLimit, after, states)
	return nil
}
