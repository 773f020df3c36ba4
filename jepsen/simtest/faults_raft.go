package simtest

import (
	"context"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// These scripts provoke the bugs of hashicorp/raft that ADR 0002 lists. Each needs a sequence of
// events that random faults would rarely produce. If the cluster takes another turn, a script is
// still a legal sequence of faults.

// failoverLimit is how long the other nodes may take to serve while one has a stalled disk. The
// log_append watchdog needs ten seconds.
const failoverLimit = 30 * time.Second

// stallDisk blocks the leader's appends, while its heartbeats continue (issues 503 and 666).
func (s *simulation) stallDisk(leader *member) {
	p := leader.process
	p.mayExit.Store(true)
	p.log.inject(func(func() error) error {
		<-p.discarded
		return errCrashed
	})
	if !s.await(failoverLimit, s.write) {
		s.violated("no write succeeds for %v while the disk of %s is stalled", failoverLimit, leader.id)
	}
	s.crash(leader)
}

// delayVotes delivers a candidate's votes after the heartbeats of a later term's leader (issue 695).
func (s *simulation) delayVotes(leader *member) {
	target, term := s.others(leader)[0], leader.CurrentTerm()
	candidate := target.process
	releaseVotes := s.messages.hold(func(m message) bool { return m.from == candidate.id && m.kind == vote && m.response })
	defer releaseVotes()
	releaseRest := s.messages.hold(func(m message) bool {
		return m.to == candidate.id && m.kind != heartbeat && m.kind != timeoutNow && candidate.CurrentTerm() > term
	})
	defer releaseRest()
	s.transfer(leader, target)
	s.await(3*time.Second, func() bool { return candidate.CurrentTerm() > term+1 })
	releaseVotes()
	time.Sleep(200 * time.Millisecond)
}

// crashInVote crashes a node between the two writes of a vote, the term and the candidate (issue
// 661). Its last complete vote was for a node that has since fallen behind, and whose request for the
// new term arrives after the restart.
func (s *simulation) crashInVote(behind *member) {
	others := s.others(behind)
	voter, next := others[0], others[1]
	// The voter misses an election, so its last vote stays the one for behind.
	restore := s.messages.drop(func(m message) bool { return m.to == voter.id && m.kind == vote })
	s.transfer(behind, next)
	restore()
	if s.awaitRecovery("a transfer") != next {
		return
	}
	// behind starts an election that no other node hears of, and next keeps leading.
	term := next.CurrentTerm()
	release := s.messages.hold(func(m message) bool { return m.from == behind.id && m.to == voter.id })
	defer release()
	campaigning := behind.process
	defer s.messages.drop(func(m message) bool {
		return m.involves(behind.id) && m.involves(next.id) && (campaigning.CurrentTerm() > term || m.kind == timeoutNow && m.response)
	})()
	s.transfer(next, behind)
	if !s.write() {
		return
	}
	// The voter starts an election in the same term. No other node hears of that either, so the
	// crash can undo its last write.
	voting := voter.process
	disconnect := s.messages.intercept(func(m message) error {
		if m.to == voter.id && m.kind == timeoutNow && m.response || m.from == voter.id {
			voting.endpoint.Kill()
			return errLost
		}
		return nil
	})
	votedBefore := voting.CurrentTerm() > term
	s.transfer(next, voter)
	disconnect()
	undo := !votedBefore && voting.exited() && voting.CurrentTerm() == term+1 && voter.process == voting
	s.crash(voter)
	if undo {
		s.must(undoLastStableWrite(voter.dir))
	}
	defer s.messages.drop(func(m message) bool { return m.involves(voter.id) && m.involves(next.id) })()
	s.start(voter)
	time.Sleep(100 * time.Millisecond)
	release()
	time.Sleep(500 * time.Millisecond)
}

// interruptTransfers deposes a leader during its second transfer to a follower that is behind, and
// elects it again (issue 696).
func (s *simulation) interruptTransfers(leader *member) {
	others := s.others(leader)
	target, next := others[0], others[1]
	release := s.messages.hold(func(m message) bool { return m.from == leader.id && m.to == target.id && m.replicates() })
	defer release()
	s.write()
	// The first transfer's request stays in the replication queue, and the second waits for room.
	s.transfer(leader, target)
	s.transfer(leader, target)
	restore := s.network.Cut(bothWays(linksFrom(leader.host, false))...)
	s.await(5*time.Second, next.serves)
	release()
	restore()
	if successor := s.awaitRecovery("an interrupted transfer"); successor != leader {
		s.transfer(successor, leader)
	}
}

// rejoinDuringTakeover lets a deposed leader with an uncommitted entry hear from its successor while
// that is slow to write its first entry. A request that Raft retries then ends before that entry, but
// has a commit index that includes it.
func (s *simulation) rejoinDuringTakeover(deposed *member) {
	others := s.others(deposed)
	next, third := others[0], others[1]
	// Raft retries at the pace of its commit timeout, so this needs the default.
	s.stop(next)
	s.startWith(next, s.settings.withDefaultCommit())
	defer s.stop(next)
	if s.awaitRecovery("a restart") != deposed {
		return
	}
	var slow atomic.Bool
	slow.Store(true)
	stall := between(s.random, 1500*time.Millisecond, 2500*time.Millisecond)
	defer s.messages.drop(func(m message) bool {
		return m.from == deposed.id || m.from == third.id || m.to == deposed.id && m.kind == appendEntries && slow.Load()
	})()
	time.Sleep(10 * time.Millisecond)
	defer next.log.inject(func(write func() error) error {
		if slow.Load() {
			time.Sleep(stall)
			slow.Store(false)
		}
		return write()
	})()
	ctx, cancel := context.WithTimeout(s.ctx, time.Second)
	defer cancel()
	_ = deposed.SetRetention(ctx, retentionRule) // it cannot be committed
	s.await(10*time.Second, next.serves)
	time.Sleep(2 * time.Second)
}

// failAppend makes a follower reject entries because its disk fails, while the leader has more to send
// (issue 612).
func (s *simulation) failAppend(leader *member) {
	follower := s.others(leader)[0]
	follower.mayExit.Store(true)
	follower.log.inject(func(func() error) error {
		time.Sleep(100 * time.Millisecond)
		return syscall.EIO
	})
	s.appendEntries(10)
	if !s.await(failoverLimit, follower.exited) {
		s.violated("%s keeps running although its disk has failed", follower.id)
	}
}

// crashLeaderOfLaggard crashes the leader while only one follower has the whole log. The other must vote
// for it, although it may not have noticed the crash yet.
func (s *simulation) crashLeaderOfLaggard(leader *member) {
	others := s.others(leader)
	successor, laggard := others[0], others[1]
	defer s.messages.drop(func(m message) bool { return m.from == leader.id && m.to == laggard.id && m.replicates() })()
	time.Sleep(100 * time.Millisecond)
	if !s.write() || !leader.serves() {
		return
	}
	var asked atomic.Bool
	defer s.messages.intercept(func(m message) error {
		if m.from == successor.id && m.to == laggard.id && m.kind == preVote && m.response {
			asked.Store(true)
		}
		return nil
	})()
	term := leader.CurrentTerm()
	// Closed connections would cause a fast election instead.
	s.loseHost(leader)
	// A candidate advances its term once it has won the pre-vote.
	campaigns := func() bool { return successor.CurrentTerm() > term }
	if s.await(recoveryLimit, asked.Load) && !s.await(100*time.Millisecond, campaigns) {
		s.violated("%s does not vote for %s, although their leader has crashed", laggard.id, successor.id)
	}
}

// sendOldSnapshot compacts the leader's log just after a follower has stored entries on both sides of
// the snapshot, and the acknowledgment was lost. If the leader no longer has the first of them, it
// sends a snapshot that is older than the end of the follower's log (issue 697).
func (s *simulation) sendOldSnapshot(leader *member) {
	follower, p := s.others(leader)[0], leader.process
	toFollower := func(m message) bool { return m.from == leader.id && m.to == follower.id && m.kind == appendEntries }
	resume := s.messages.drop(toFollower)
	s.appendEntries(4)

	// The snapshot is slow, so the log grows before it is compacted.
	written := make(chan struct{})
	p.afterSnapshot.Store(new(func() { <-written }))
	var snapshot sync.WaitGroup
	snapshot.Go(func() { s.takeSnapshot(leader) })
	time.Sleep(10 * time.Millisecond)
	s.appendEntries(s.settings.TrailingLogs/2 + s.random.IntN(s.settings.TrailingLogs))

	defer s.messages.drop(func(m message) bool { return toFollower(m) && m.response && !isClosed(written) })()
	end := follower.status().LastLogIndex
	resume()
	s.await(2*time.Second, func() bool { return follower.status().LastLogIndex > end })
	p.afterSnapshot.Store(nil)
	close(written)
	snapshot.Wait()
}

// isolateAfterSnapshot leaves a follower with a snapshot from the leader and an empty log, for
// several snapshot intervals.
func (s *simulation) isolateAfterSnapshot(leader *member) {
	follower := s.others(leader)[0]
	s.compactBehind(follower)
	var installed atomic.Bool
	defer s.messages.drop(func(m message) bool {
		if m.to == follower.id && m.kind == installSnapshot && m.response {
			installed.Store(true)
			return false
		}
		return m.to == follower.id && m.replicates() && installed.Load()
	})()
	s.start(follower)
	time.Sleep(5 * s.settings.SnapshotInterval)
}
