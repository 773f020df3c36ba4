package simtest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

const (
	// recoveryLimit is how long the cluster has to serve, and its followers to catch up, after a fault.
	recoveryLimit = 45 * time.Second
	// A leader applies retention rules only after it has led for ten minutes. From calmAfter in each
	// hour, faults therefore spare the leader until it has led for calmFor.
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
	// tolerated faults leave the other nodes able to serve, if no other fault overlaps.
	tolerated bool
	// needsJobs faults are left out of a consensus run.
	needsJobs bool
}

// generalFaults know nothing of particular bugs.
var generalFaults = []fault{
	{name: "crash", begin: (*simulation).crashNode, mild: true, tolerated: true},
	{name: "host-loss", begin: (*simulation).loseHost, mild: true, tolerated: true},
	{name: "crash-in-append", begin: (*simulation).crashInAppend, mild: true, tolerated: true},
	{name: "torn-append", begin: (*simulation).tearAppend, mild: true, tolerated: true},
	{name: "broken-disk", begin: (*simulation).breakDisk, mild: true, tolerated: true},
	{name: "slow-disk", begin: (*simulation).slowDisk, mild: true},
	{name: "crash-all", begin: (*simulation).crashAll},
	{name: "restart", begin: (*simulation).restartNode, mild: true, tolerated: true},
	{name: "isolate", begin: (*simulation).isolate, mild: true, tolerated: true},
	{name: "one-way", begin: (*simulation).cutOneWay, mild: true},
	{name: "bridge", begin: (*simulation).cutOneLink},
	{name: "slow-network", begin: (*simulation).slowNetwork, mild: true},
	{name: "lost-messages", begin: (*simulation).loseMessages, mild: true},
	{name: "late-messages", begin: (*simulation).delayMessages, mild: true},
	{name: "blocked-messages", begin: (*simulation).blockMessages},
	{name: "reset", begin: (*simulation).resetConnections, mild: true},
	{name: "proxy-restart", begin: (*simulation).restartProxy, mild: true},
	{name: "refused-link", begin: (*simulation).refuseOneLink},
	{name: "slow-exit", begin: (*simulation).crashSlowly, mild: true, tolerated: true},
	{name: "compaction", begin: (*simulation).compactBehind, mild: true},
	{name: "transfer", begin: (*simulation).moveLeadership},
	{name: "clock-jump", begin: (*simulation).jumpClock},
	{name: "clock-skew", begin: (*simulation).skewClocks},
	{name: "slow-goroutines", begin: (*simulation).slowGoroutines},
	{name: "worker-crash", begin: (*simulation).crashWorker, mild: true, needsJobs: true},
	{name: "worker-restart", begin: (*simulation).restartWorker, mild: true, needsJobs: true},
	{name: "worker-isolate", begin: (*simulation).isolateWorker, mild: true, needsJobs: true},
	{name: "replace-member", script: (*simulation).replaceMember},
	{name: "full-state", script: (*simulation).fillState, needsJobs: true},
	{name: "storm", script: (*simulation).storm},
}

// swarmFault is only for consensus runs.
var swarmFault = fault{name: "swarm", script: (*simulation).swarm}

// raftScripts each provoke a known bug of hashicorp/raft, or a wrong fast election.
var raftScripts = []fault{
	{name: "disk-stall", script: (*simulation).stallDisk},
	{name: "late-votes", script: (*simulation).delayVotes},
	{name: "half-vote", script: (*simulation).crashInVote},
	{name: "stuck-transfer", script: (*simulation).interruptTransfers},
	{name: "stale-entry", script: (*simulation).rejoinDuringTakeover},
	{name: "disk-error", script: (*simulation).failAppend},
	{name: "failover", script: (*simulation).crashLeaderOfLaggard},
	{name: "old-snapshot", script: (*simulation).sendOldSnapshot},
	{name: "idle-snapshot", script: (*simulation).isolateAfterSnapshot},
	{name: "refused-leader", script: (*simulation).refuseSteadyLeader},
}

// FaultNames returns the names of the general faults, and those of the scripts for Raft's known bugs.
func FaultNames() (general, scripts []string) {
	for _, f := range generalFaults {
		general = append(general, f.name)
	}
	for _, f := range raftScripts {
		scripts = append(scripts, f.name)
	}
	return general, scripts
}

// ConsensusFaultNames returns the names of the faults of a consensus run.
func ConsensusFaultNames() (names []string) {
	for _, f := range generalFaults {
		if !f.needsJobs {
			names = append(names, f.name)
		}
	}
	return append(names, swarmFault.name)
}

// selectedFaults has a fault as often as the settings name it.
func (s *simulation) selectedFaults() (selected []fault) {
	all := slices.Concat(generalFaults, raftScripts, []fault{swarmFault})
	for _, name := range s.settings.Faults {
		i := slices.IndexFunc(all, func(f fault) bool { return f.name == name })
		if i < 0 {
			s.abort("the fault %q does not exist", name)
		}
		selected = append(selected, all[i])
	}
	return selected
}

// injectFaults injects faults until ctx is done. It deals them from a shuffled deck, so that every
// selected kind occurs in every hour.
func (s *simulation) injectFaults(ctx context.Context) {
	all, interval := s.selectedFaults(), s.settings.FaultInterval
	var deck []fault
	began, nextCalm := time.Now(), calmAfter
	term, termBegan := uint64(0), began
	for retry.Sleep(ctx, between(s.random, time.Second, 5*time.Second)+max(0, time.Duration(s.lastFault)*interval-time.Since(began))) {
		// Most workflows take a few seconds, and should be running when the fault begins.
		s.startWorkflows()
		time.Sleep(between(s.random, 0, 1500*time.Millisecond))
		leader := s.awaitRecovery("a pause")
		if leader.CurrentTerm() != term {
			term, termBegan = leader.CurrentTerm(), time.Now()
		}
		s.spareLeader = len(s.Faults) == 0 && time.Since(began) > nextCalm
		if s.spareLeader && s.settings.WhenFullAfter > 0 && !leader.hasSmallQuota {
			// The usual quota would take too long to fill.
			follower := s.restartFollowerWithQuota(leader, quotaFactor*leader.status().StateBytes)
			s.makeLeader(follower)
			continue
		}
		if s.spareLeader && time.Since(termBegan) > calmFor {
			s.jobs.checkRetention(leader)
			nextCalm += time.Hour
			continue
		}
		if s.spareLeader {
			s.inject(leader, s.draw(all, func(f fault) bool { return f.mild })...)
			continue
		}
		if len(deck) == 0 {
			deck = slices.Clone(all)
			s.random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		}
		chosen := []fault{deck[0]}
		deck = deck[1:]
		if chosen[0].begin != nil && len(s.Faults) == 0 && s.random.IntN(3) == 0 {
			chosen = append(chosen, s.draw(all, func(f fault) bool { return f.begin != nil && f.name != chosen[0].name })...)
		}
		s.inject(leader, chosen...)
	}
	s.awaitRecovery("the last fault")
}

// draw returns one suitable fault, or none if there is none.
func (s *simulation) draw(all []fault, suits func(fault) bool) []fault {
	suitable := slices.DeleteFunc(slices.Clone(all), func(f fault) bool { return !suits(f) })
	if len(suitable) == 0 {
		return nil
	}
	return []fault{choose(s.random, suitable...)}
}

// inject injects overlapping faults, heals them, and checks that the cluster recovers.
func (s *simulation) inject(leader *member, chosen ...fault) {
	if len(chosen) == 0 {
		return
	}
	s.lastFault += len(chosen)
	s.add("fault", len(chosen))
	record := history.Fault{Number: s.lastFault, Name: chosen[0].name, Detail: leader.id + " is the leader"}
	for _, f := range chosen[1:] {
		record.Detail += ", overlaps with " + f.name
	}
	enter := func(phase history.Phase) {
		record.Phase = phase
		s.faulty.Store(phase != history.Recovered)
		s.recorder.Fault(record)
		_ = s.recorder.Flush() // in case a node panics; Close returns the error too
		s.trace.printf("=== fault %d, %s: %s", record.Number, record.Name, phase)
	}
	enter(history.Begin)
	// A script arranges the log by itself.
	if s.settings.hasDistance() && chosen[0].script == nil {
		loaded := leader.process
		s.background.Go(func() { loaded.writeLoad(2 * normalLag) })
		time.Sleep(normalLag / 2)
	}
	healStandby := s.strikeStandby()
	for _, heal := range s.begin(leader, chosen) {
		heal()
	}
	healStandby()
	enter(history.End)
	after := fmt.Sprintf("fault %d (%s)", record.Number, record.Name)
	leader = s.awaitRecovery(after)
	if s.settings.hasDistance() {
		s.checkLag(leader, after)
	}
	enter(history.Recovered)
	s.clocksWrong.Store(false)
	s.stateFull.Store(false)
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
	if len(chosen) == 1 && chosen[0].tolerated && s.random.IntN(4) > 0 && !s.await(failoverLimit, s.write) {
		s.violated("no write succeeds for %v during %s, although a majority is healthy", failoverLimit, chosen[0].name)
	}
	return heals
}

// checkFindings checks that no other fault is mistaken for clock skew.
func (s *simulation) checkFindings() {
	m := s.others(nil)[0]
	isSkewed := func(m *member) bool { return m.clock.skew().Abs() > harmlessSkew }
	if !m.running() || s.clocksWrong.Load() || slices.ContainsFunc(s.members, isSkewed) {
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
		s.startAll()
		leader = s.leader()
		if leader == nil {
			return false
		}
		if written == 0 && s.write() {
			written = leader.status().AppliedIndex
		}
		lags := func(m *member) bool { return m.status().AppliedIndex < written }
		return written > 0 && leader.serves() && !slices.ContainsFunc(s.nodes(), lags)
	})
	if recovered {
		return leader
	}
	problem := "a follower does not catch up"
	if written == 0 {
		problem = fmt.Sprintf("no write succeeds (%s)", cmp.Or(s.lastWriteError, "no leader serves"))
	}
	s.abort("%s within %v after %s: %q", problem, recoveryLimit, after, s.describeNodes())
	return nil
}

func (s *simulation) describeNodes() (states []string) {
	for _, m := range s.nodes() {
		status := m.status()
		states = append(states, fmt.Sprintf("%s is %s in term %d and has applied %d of %d", m.id, status.Role, status.Term, status.AppliedIndex, status.LastLogIndex))
	}
	return states
}
