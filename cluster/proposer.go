package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/cluster/internal/raftfix"
	"github.com/holdfast-registry/holdfast/cluster/internal/readindex"
	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/writegroup"
	"github.com/holdfast-registry/holdfast/internal/lockqueue"
	"github.com/holdfast-registry/holdfast/registry"
)

// Limits and timing of proposals. A full queue rejects writes immediately as backpressure, since
// queuing them for longer than a caller would wait helps no one.
const (
	maxQueued     = 4096
	retryHintMs   = 50
	enqueueWait   = 5 * time.Second
	tickInterval  = time.Second
	maxFatalTerms = 3
)

// maxCommandBytes limits the size of an encoded command. A command may contain its request twice:
// as the payload, and as the output derived from it.
const maxCommandBytes = 2*registry.MaxRequestBytes + 256<<10

// leadership is the period in which this node serves as leader of one term, from applying its
// takeover to stepping down.
type leadership struct {
	term  uint64
	clock *leaderClock
	began time.Time
	// ended is closed when the leadership ends.
	ended    chan struct{}
	confirms *readindex.Confirmer
	// formatTried is closed after this leader's first attempt to upgrade the format.
	formatTried chan struct{}
	// locks has the waiters of locks, which signal turnsDue when the proposer must ask for their turns.
	locks    *lockqueue.Queues
	turnsDue chan struct{}

	mu sync.Mutex
	// paused rejects proposals during a leadership transfer.
	closed, paused bool
	queue          chan *proposal
	// overloaded counts the proposals rejected because the queue was full.
	overloaded prometheus.Counter
}

// proposal is a command in flight.
type proposal struct {
	// command is the encoded command.
	command []byte
	// bytes is the size that counts toward the quota. It includes what templates leave out.
	bytes int
	// alone gives the command a log entry of its own.
	alone bool
	// claims is set for a ClaimNext, and invites for a registration that one is about to follow.
	claims, invites bool
	// releases is set for the release of a lease, which a waiter's claim may follow.
	releases *fsm.CompleteProcessLease
	// byPerson is set if the command's caller has signed in with an ID token.
	byPerson bool
	// group is set for the first write of a group's member.
	group *writegroup.Group
	// replayCounters are incremented if the command takes effect.
	replayCounters []prometheus.Counter
	// done receives exactly one outcome.
	done chan outcome

	mu sync.Mutex
	// taken is set by the proposer and givenUp by the caller. Whichever is set first decides
	// whether the command is proposed.
	taken, givenUp bool
}

type outcome struct {
	result fsm.Result
	entry  *fsm.EntryResult
	err    *registry.Error
	// times is nil unless tracing is enabled.
	times *entryTimes
}

// position returns the position of the state after the command, or nil if it was not applied.
func (o outcome) position() *fsm.Position {
	if o.entry == nil {
		return nil
	}
	return &fsm.Position{Revision: o.result.Revision, ClockMs: o.result.ClockMs, LeaseTimeMs: o.result.LeaseTimeMs, Word: o.entry.Word}
}

// take claims a proposal for the log. It returns false if the caller has given up.
func (p *proposal) take() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken = !p.givenUp
	return p.taken
}

// giveUp withdraws a proposal. It returns false if the proposal may already be in the log.
func (p *proposal) giveUp() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.givenUp = !p.taken
	return p.givenUp
}

// enqueue queues a proposal, or returns why it cannot.
func (r *leadership) enqueue(p *proposal, notLeader func() *registry.Error) *registry.Error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rejection := r.rejection(notLeader); rejection != nil {
		return rejection
	}
	select {
	case r.queue <- p:
		return nil
	default:
		r.overloaded.Inc()
		return registry.Errorf(registry.CodeOverloaded, registry.Fields{RetryAfterMs: new(uint64(retryHintMs))},
			"the leader's queue is full with %d writes: nothing was changed, try again in %d ms", cap(r.queue), retryHintMs)
	}
}

// checkOpen returns why no write may be proposed now, or nil.
func (r *leadership) checkOpen(notLeader func() *registry.Error) *registry.Error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.rejection(notLeader)
}

// rejection is checkOpen for a caller that holds the mutex.
func (r *leadership) rejection(notLeader func() *registry.Error) *registry.Error {
	if r.closed {
		return notLeader()
	}
	if r.paused {
		return registry.Errorf(registry.CodeNotLeader, registry.Fields{}, "leadership transfer in progress: nothing was changed, try again")
	}
	return nil
}

// end closes the queue and fails the queued proposals with NotLeader.
func (r *leadership) end(notLeader func() *registry.Error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return
	}
	r.closed = true
	close(r.ended)
	for {
		select {
		case p := <-r.queue:
			if p.take() {
				p.done <- outcome{err: notLeader()}
			}
		default:
			return
		}
	}
}

// proposer batches queued proposals into log entries. The next batch accumulates while the previous
// entry commits.
type proposer struct {
	*env
	raft       *localRaft
	replica    *replica
	quota      *stateQuota
	notices    *raftfix.CommitNotifier
	notLeader  func() *registry.Error
	leadership *leadership
	raftEnded  <-chan struct{}
	// refusing measures how long Raft has been rejecting proposals because of a leadership
	// transfer.
	refusing stopwatch
	commands []byte
	batch    []*proposal
	turns    []turnInFlight
	// held is a proposal that did not fit into the previous batch. heldByTurns means that this batch had
	// only turns, so the next one must not begin with any.
	held        *proposal
	heldByTurns bool
}

// run proposes until the leadership ends.
func (p *proposer) run() {
	silence := time.NewTimer(p.config.tick)
	defer silence.Stop()
	for {
		next, before, moved, onlyTurns := p.held, p.replica.position().LeaseTimeMs, true, false
		p.held = nil
		if next == nil {
			select {
			case <-p.leadership.ended:
				return
			case next = <-p.leadership.queue:
			case <-p.leadership.turnsDue:
				onlyTurns = true
			case <-silence.C:
				next = p.upkeep()
				moved = false
			}
		}
		p.gather(next)
		if onlyTurns && len(p.batch) == 0 {
			continue // or a stream of waiting calls would postpone the upkeep for ever
		}
		proposed := p.propose()
		moved = moved || p.replica.position().LeaseTimeMs > before
		silence.Reset(p.untilUpkeep(proposed, moved))
	}
}

// minSilence is the minimum idle time before an upkeep entry, so that deadlines within milliseconds
// of each other share one entry.
const minSilence = 10 * time.Millisecond

// farTicks is the maximum idle time in ticks when the state is waiting only for a time on its
// clock, and not for a lease to expire.
const farTicks = 60

// untilUpkeep returns how long the leader may stay idle before it must write an upkeep entry to
// advance the state's clock. It is a full tick after a failure, or if the last upkeep did not
// advance the time.
func (p *proposer) untilUpkeep(proposed, moved bool) time.Duration {
	tick := p.config.tick
	var dueMs uint64
	var clockOnly bool
	p.replica.machine.Read(func(v fsm.View) { _, dueMs = v.NeedsTime(); clockOnly = v.NeedsClockOnly() })
	switch {
	case proposed && clockOnly && dueMs >= uint64(tick.Milliseconds()):
		return time.Duration(min(dueMs, uint64((farTicks*tick).Milliseconds()))) * time.Millisecond
	case !proposed || dueMs >= uint64(tick.Milliseconds()):
		return tick
	case dueMs == 0:
		return 0
	case !moved:
		return tick
	default:
		return max(minSilence, time.Duration(dueMs)*time.Millisecond)
	}
}

// upkeep returns the proposal that an idle leader writes, or nil if the state needs none. See
// [decide.Upkeep].
func (p *proposer) upkeep() *proposal {
	var needed bool
	p.replica.machine.Read(func(v fsm.View) { needed, _ = v.NeedsTime() })
	if !needed {
		return nil
	}
	return p.replica.newUpkeep()
}

// newUpkeep returns nil after a fatal error.
func (r *replica) newUpkeep() *proposal {
	command, err := decide.Upkeep(r.machine)
	var encoded []byte
	if err == nil {
		encoded, err = r.machine.Encode(command)
	}
	if err != nil {
		r.alarms.fatal(fmt.Errorf("propose upkeep command: %w", err))
		return nil
	}
	return &proposal{command: encoded, done: make(chan outcome, 1)}
}

// invitationWait is how long a registration waits for the claim that it has invited. That claim is
// already running on this node, and usually arrives within microseconds.
const invitationWait = 500 * time.Microsecond

// gather fills a batch with the turns of waiters and with queued proposals, up to the limits of an entry.
// A command that exceeds the size limit gets an entry of its own. next may be nil.
func (p *proposer) gather(next *proposal) {
	if next == nil {
		next = p.nextQueued(false)
	}
	if next != nil && next.group != nil {
		next.group.Wait()
	}
	p.batch = p.batch[:0]
	bytes := 0
	add := func(proposals ...*proposal) {
		p.batch = append(p.batch, proposals...)
		for _, added := range proposals {
			bytes += len(added.command)
		}
	}
	if p.heldByTurns {
		wake(p.leadership.turnsDue)
	} else {
		add(p.admitTurns(p.leadership.locks.Turns(firstTurnsBytes))...)
	}
	turns := len(p.batch)
	for expectsClaim := false; next != nil; next = p.nextQueued(expectsClaim) {
		if !next.take() {
			continue
		}
		if len(p.batch) > 0 && (next.alone || bytes+len(next.command) > fsm.MaxEntryBytes) {
			p.held = next
			break
		}
		add(next)
		if next.releases != nil {
			add(p.admitTurns(p.leadership.locks.TurnsAfter(next.releases, p.roomForTurns(bytes)))...)
		}
		if next.alone || len(p.batch) >= fsm.MaxEntryCommands {
			break
		}
		expectsClaim = next.invites || expectsClaim && !next.claims
	}
	p.heldByTurns = p.held != nil && len(p.batch) == turns
	// The commands are concurrent, so any order is correct. Claims go last, to get the processes that
	// the others make ready.
	slices.SortStableFunc(p.batch, func(a, b *proposal) int { return cmp.Compare(a.rank(), b.rank()) })
	p.commands = p.commands[:0]
	for _, next := range p.batch {
		p.commands = append(p.commands, next.command...)
	}
}

func (p *proposal) rank() int {
	if p.claims {
		return 1
	}
	return 0
}

// nextQueued returns the next proposal, or nil if there is none.
func (p *proposer) nextQueued(expectsClaim bool) *proposal {
	select {
	case next := <-p.leadership.queue:
		return next
	default:
	}
	if !expectsClaim {
		return nil
	}
	select {
	case next := <-p.leadership.queue:
		return next
	case <-time.After(invitationWait):
		return nil
	}
}

// propose commits one batch and completes its proposals. It returns false on failure.
func (p *proposer) propose() bool {
	if len(p.batch) == 0 {
		return true
	}
	failpoint("propose.before")
	stamp := p.leadership.clock.stampMs()
	entry := fsm.AppendEntry(nil, p.leadership.term, stamp, len(p.batch), p.commands)
	begin := time.Now()
	future := p.apply(entry)
	result, err := entryResult(future, p.notLeader)
	p.metrics.batchCommands.Observe(float64(len(p.batch)))
	p.metrics.batchBytes.Observe(float64(len(entry)))
	p.metrics.commitSeconds.Observe(time.Since(begin).Seconds())
	p.watchTransfer(future.Error())
	if err == nil && result.ClockMs != stamp {
		// The cluster's clock was reset or has skipped, so later timestamps must not continue from the old time.
		p.leadership.clock.set(result.ClockMs)
	}
	if clock, skips := p.config.Clock.(*skippingClock); skips && err == nil && result.ClockMs > stamp {
		clock.skippedMs.Add(result.ClockMs - stamp)
	}
	var times *entryTimes
	if err == nil {
		p.metrics.usage.count(result.Charges)
		p.leadership.locks.Applied(result)
		times = p.replica.timesOf(result.Index, begin)
		if len(result.Changes) > 0 && p.held == nil && len(p.leadership.queue) == 0 {
			// A caller is usually waiting for a process to finish, so followers learn of that at once.
			finished := slices.ContainsFunc(result.Changes, func(c registry.ProcessChange) bool { return c.Kind == registry.ChangeEnded })
			p.notices.Committed(finished)
		}
	}
	for i, proposed := range p.batch {
		if err != nil {
			proposed.done <- outcome{err: err}
			continue
		}
		proposed.done <- outcome{result: result.Results[i], entry: result, times: times}
	}
	p.finishTurns()
	clear(p.batch)
	return err == nil
}

// apply returns the entry's future once that is complete. Raft never completes the futures of the
// entries that it drops when it shuts down, so their callers would wait until their deadlines.
func (p *proposer) apply(entry []byte) raft.ApplyFuture {
	future := p.raft.Apply(entry, enqueueWait)
	completed := make(chan struct{})
	go func() {
		_ = future.Error()
		close(completed)
	}()
	select {
	case <-completed:
		return future
	case <-p.raftEnded:
		return droppedEntry{future}
	}
}

// droppedEntry is the future of an entry that may or may not have been committed.
type droppedEntry struct{ raft.ApplyFuture }

func (droppedEntry) Error() error { return raft.ErrRaftShutdown }

// watchTransfer stops the node if Raft keeps rejecting proposals because of a leadership transfer
// that has finished. Only a restart fixes that (hashicorp/raft issue 696).
func (p *proposer) watchTransfer(err error) {
	if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		p.refusing.reset()
		return
	}
	if stuck := p.refusing.look(time.Now()); stuck > maxFatalTerms*p.config.Timing.Election {
		p.alarms.raiseFatal(watchdogTransfer, fmt.Errorf("raft has rejected all writes for %v because of a stuck leadership transfer: restart this node", stuck.Round(time.Millisecond)))
	}
}

// entryResult waits for an entry to be applied. An error that Raft returns before appending is
// definite. Once the entry may have been replicated, the outcome is unknown.
func entryResult(future raft.ApplyFuture, notLeader func() *registry.Error) (*fsm.EntryResult, *registry.Error) {
	err := future.Error()
	switch {
	case err == nil:
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return nil, notLeader()
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return nil, registry.Errorf(registry.CodeOverloaded, registry.Fields{RetryAfterMs: new(uint64(retryHintMs))},
			"raft accepted no entry for %v, the disk may be slow: nothing was changed, try again", enqueueWait)
	default:
		return nil, registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the write may or may not have been committed: %v", err)
	}
	switch response := future.Response().(type) {
	case *fsm.EntryResult:
		if response.Refused {
			return nil, notLeader()
		}
		return response, nil
	default:
		return nil, registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the write was committed, but this node failed to apply it: %v", response)
	}
}
