// Package lockqueue orders the claims that wait for a lock, in the memory of one leader. It only chooses
// when an ordinary claim is proposed, so a mistake here costs time or order, but never gives a lock two
// holders. See docs/design/adr/0056-lock-queue.md.
//
// Callers wait in [Queues.Wait]. For each entry, the log proposes the [Queues.Turns] first, and the
// [Queues.TurnsAfter] of each release directly after that release. It then calls [Queues.Applied], and
// finishes every turn before it gathers the next entry.
package lockqueue

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// maxPlaces limits the waiters of a leader. An authenticated caller may have half of them.
	maxPlaces = 50_000
	// placeGrace is how long a place outlasts the delay between two calls, unless the TTL is short.
	placeGrace = time.Second
	// placesPerMs turns the cluster clock into places, which stay exact in a JSON number.
	placesPerMs = 1000
	// maxPlaceLeadMs is how far ahead of this leader's clock a presented place may be.
	maxPlaceLeadMs = 60 * 60 * 1000
	// maxListedWaiters is how many waiters of a lock a list names.
	maxListedWaiters = 10
)

// A waiter that cannot wait in a call is told to return after firstDelay, plus delayPerWaiter for each
// waiter ahead, up to maxDelay.
const (
	firstDelay     = 200 * time.Millisecond
	delayPerWaiter = 10 * time.Millisecond
	maxDelay       = 2 * time.Second
)

// Config connects the queues to a log.
type Config struct {
	Machine *fsm.Machine
	// NowMs returns the timestamp of the next entry, or slightly less.
	NowMs func() uint64
	// Wake makes the log ask for turns soon. It must not block.
	Wake func()
	// Ended is closed when the leadership ends, and NotLeader then returns the error for the calls.
	Ended     <-chan struct{}
	NotLeader func() *registry.Error
	// Granted is told how long each waiter that gets a lock has waited. It may be nil.
	Granted func(time.Duration)
}

// Queues has the waiters of all locks. It is safe for concurrent use.
type Queues struct {
	config  Config
	changes changeLog

	// mu may be locked within [fsm.Machine.Read], and so never around it.
	mu     sync.Mutex
	byName map[string]*queue
	// pending has the queues in which a turn may have come.
	pending []*queue
	// claimed has the processes that the entry in flight is about to lease.
	claimed   map[string]bool
	lastPlace uint64
	places    int
	placesOf  map[string]int
}

// New returns empty queues.
func New(config Config) *Queues {
	return &Queues{
		config: config, changes: newChangeLog(),
		byName: make(map[string]*queue), claimed: make(map[string]bool), placesOf: make(map[string]int),
	}
}

// queue has the waiters of one name, whether they ask for the lock or for any number of slots.
type queue struct {
	name string
	// slotIDs covers the largest number of slots that a waiter has asked for.
	slotIDs []string
	// granting has the bounds of the leases that the entry in flight is about to grant to these waiters.
	granting map[string]uint32
	// waiters is ordered by place.
	waiters []*waiter
	byID    map[waiterID]*waiter
	// arrivals has the calls that have not been examined yet, and may have some that have finished.
	arrivals []*Call
	pending  bool
	gap      gap
	// timer ends a gap, or deletes the empty queue.
	timer *time.Timer
}

// idsFor returns the processes of which a waiter that asks for so many slots would claim one.
func (q *queue) idsFor(slots uint32) []string {
	if slots == 0 {
		return []string{q.name}
	}
	if len(q.slotIDs) < int(slots) {
		q.slotIDs = rules.LockIDs(q.name, slots)
	}
	return q.slotIDs[:slots]
}

type waiterID struct {
	caller, ownerID, incarnationID string
	slots                          uint32
}

type waiter struct {
	id    waiterID
	queue *queue
	place uint64
	// calls has more than one if an attempt was retried, or if two applications share an identity.
	calls []*Call
	// waited is set unless the waiter gets the lock as soon as it arrives.
	waited bool
	// turn is set while a claim is in flight. A second one could get the waiter another slot.
	turn *Turn
	// lapse drops the waiter unless it calls again.
	lapse *time.Timer
}

// Call is one call of a waiter.
type Call struct {
	registry.LockRequest
	// Caller is nil in a cluster without TLS.
	Caller *registry.Caller
	// Claim has a [fsm.ClaimProcessLease], whose process the queue chooses.
	Claim fsm.Command

	waiter *waiter
	done   chan Outcome
	// canceled returns the error of the call's context, which may be done before Wait has noticed.
	canceled func() error
	// A call that is late returns as soon as it has been examined.
	examined, late, finished bool
	// noPlace is the error of a call that could not be given a place, unless it gets the lock at once.
	noPlace error
}

// Outcome is the result of a call. Result and Entry are set if its claim was applied.
type Outcome struct {
	Result       fsm.Result
	Entry        *fsm.EntryResult
	Err          error
	Place        uint64
	RetryAfterMs uint64
}

// Wait returns when the call has had its turn, or has waited for its WaitMs.
func (l *Queues) Wait(ctx context.Context, call *Call) Outcome {
	call.canceled = ctx.Err
	l.join(call)
	if call.WaitMs > 0 {
		timeout := time.AfterFunc(time.Duration(call.WaitMs)*time.Millisecond, func() { l.timeOut(call) })
		defer timeout.Stop()
	}
	for ended := l.config.Ended; ; ended = nil {
		select {
		case outcome := <-call.done:
			return outcome
		case <-ended:
			l.withdraw(call, l.config.NotLeader())
		case <-ctx.Done():
			canceled := registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the call was canceled while waiting for the lock: nothing was changed")
			if l.withdraw(call, canceled) {
				return <-call.done
			}
			return Outcome{Err: registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{},
				"the call was canceled or timed out before its claim was committed: it may or may not have got the lock")}
		}
	}
}

// unlock wakes the log if there is anything to examine.
func (l *Queues) unlock() {
	pending := len(l.pending) > 0
	l.mu.Unlock()
	if pending {
		l.config.Wake()
	}
}

func (l *Queues) join(call *Call) {
	l.mu.Lock()
	defer l.unlock()
	q := l.queueFor(call.Name)
	id := waiterID{ownerID: call.Owner.OwnerID, incarnationID: call.Owner.IncarnationID, slots: call.Slots}
	if call.Caller != nil {
		id.caller = call.Caller.Name
	}
	w := q.byID[id]
	if w == nil {
		call.noPlace = l.checkRoom(id.caller)
		w = l.addWaiter(q, id, call.Place)
	}
	if w.lapse != nil {
		w.lapse.Stop()
		w.lapse = nil
	}
	call.waiter, call.done = w, make(chan Outcome, 1)
	call.late = call.WaitMs == 0 || call.noPlace != nil
	w.calls = append(w.calls, call)
	q.arrivals = append(q.arrivals, call)
	l.touch(q)
}

func (l *Queues) queueFor(name string) *queue {
	if l.byName[name] == nil {
		l.byName[name] = &queue{name: name, granting: make(map[string]uint32), byID: make(map[waiterID]*waiter), gap: gap{end: time.Now()}}
	}
	return l.byName[name]
}

// queuesOf returns the queues whose waiters depend on the lease of a process.
func (l *Queues) queuesOf(id string) (queues []*queue) {
	if q := l.byName[id]; q != nil {
		queues = append(queues, q)
	}
	if name, _, ok := rules.ParseSlotID(id); ok && l.byName[name] != nil {
		queues = append(queues, l.byName[name])
	}
	return queues
}

func (l *Queues) checkRoom(caller string) error {
	limit, count := uint64(maxPlaces), uint64(l.places)
	if own := uint64(l.placesOf[caller]); caller != "" && own >= limit/2 {
		limit, count = limit/2, own
	}
	if count < limit {
		return nil
	}
	fields := registry.Fields{Field: "waiters", Limit: &limit, Value: new(count + 1), RetryAfterMs: new(uint64(maxDelay.Milliseconds()))}
	return registry.Errorf(registry.CodeOverloaded, fields, "the limit of %d waiters for locks has been reached: nothing was changed, try again", limit)
}

// addWaiter accepts a place that this leader has never seen, because an earlier one may have given it.
func (l *Queues) addWaiter(q *queue, id waiterID, place uint64) *waiter {
	nowMs := l.config.NowMs()
	place = min(place, (nowMs+maxPlaceLeadMs)*placesPerMs)
	if place == 0 {
		l.lastPlace = max(l.lastPlace+1, nowMs*placesPerMs)
		place = l.lastPlace
		if len(q.waiters) > 0 { // an earlier leader's clock may have been ahead
			place = max(place, q.waiters[len(q.waiters)-1].place+1)
		}
	}
	w := &waiter{id: id, queue: q, place: place}
	q.waiters = slices.Insert(q.waiters, q.index(place+1), w)
	q.byID[id] = w
	l.places++
	l.placesOf[id.caller]++
	return w
}

// index returns where the first waiter with this place is, or would be.
func (q *queue) index(place uint64) int {
	i, _ := slices.BinarySearchFunc(q.waiters, place, func(w *waiter, place uint64) int { return cmp.Compare(w.place, place) })
	return i
}

func (l *Queues) dropWaiter(w *waiter) {
	q := w.queue
	i := q.index(w.place)
	i += slices.Index(q.waiters[i:], w)
	q.waiters = slices.Delete(q.waiters, i, i+1)
	delete(q.byID, w.id)
	l.places--
	l.placesOf[w.id.caller]--
	if l.placesOf[w.id.caller] == 0 {
		delete(l.placesOf, w.id.caller)
	}
	l.review(q)
}

// review has a queue examined, or deletes it if it is empty.
func (l *Queues) review(q *queue) {
	switch {
	case len(q.waiters) > 0:
		l.touch(q)
	case q.gap.remembersPoller(): // two callers that take turns empty the queue every time
		l.reviewAfter(q, maxPollInterval)
	case l.byName[q.name] == q: // the timer of a deleted queue may fire after its successor has begun
		delete(l.byName, q.name)
	}
}

func (l *Queues) reviewAfter(q *queue, delay time.Duration) {
	if q.timer != nil {
		q.timer.Stop()
	}
	q.timer = time.AfterFunc(delay, func() {
		l.mu.Lock()
		defer l.unlock()
		l.review(q)
	})
}

// touch marks a queue for the next [Queues.Turns].
func (l *Queues) touch(q *queue) {
	if !q.pending && len(q.waiters) > 0 {
		q.pending = true
		l.pending = append(l.pending, q)
	}
}

func (l *Queues) timeOut(call *Call) {
	l.mu.Lock()
	defer l.unlock()
	call.late = true
	switch {
	case !call.examined || call.finished || call.inFlight():
	case call.mayUseGap():
		l.examineAgain(call)
	default:
		l.finish(call, Outcome{})
	}
}

func (l *Queues) examineAgain(call *Call) {
	q := call.waiter.queue
	if call.examined {
		call.examined = false
		q.arrivals = append(q.arrivals, call)
	}
	l.touch(q)
}

func (call *Call) inFlight() bool { return call.waiter.turn != nil && call.waiter.turn.call == call }

// withdraw finishes a call and gives its place up. It returns false if the claim is in flight.
func (l *Queues) withdraw(call *Call, err error) bool {
	l.mu.Lock()
	defer l.unlock()
	call.KeepPlace = false
	if call.inFlight() {
		return false
	}
	if !call.finished {
		l.finish(call, Outcome{Err: err})
	}
	return true
}

// finish ends a call, and keeps the waiter's place for a moment if the call has asked for that.
func (l *Queues) finish(call *Call, outcome Outcome) {
	w := call.waiter
	call.finished = true
	w.calls = slices.DeleteFunc(w.calls, func(other *Call) bool { return other == call })
	if call.WaitMs == 0 {
		ahead := time.Duration(w.queue.index(w.place))
		outcome.RetryAfterMs = uint64(min(firstDelay+ahead*delayPerWaiter, maxDelay).Milliseconds())
	}
	outcome.Place = w.place
	call.done <- outcome
	switch {
	case len(w.calls) > 0:
		l.touch(w.queue) // the lock may have been kept for this call
	case call.KeepPlace && call.noPlace == nil:
		delayMs := outcome.RetryAfterMs + min(uint64(placeGrace.Milliseconds()), call.TTLMs/3)
		l.keepPlace(w, time.Duration(delayMs)*time.Millisecond)
	default:
		l.dropWaiter(w)
	}
}

func (l *Queues) keepPlace(w *waiter, duration time.Duration) {
	var lapse *time.Timer
	lapse = time.AfterFunc(duration, func() {
		l.mu.Lock()
		defer l.unlock()
		if w.lapse == lapse {
			l.dropWaiter(w)
		}
	})
	w.lapse = lapse
}

// Waiters returns the number of waiters in all queues. l may be nil.
func (l *Queues) Waiters() int {
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.places
}

// AddWaiters completes the status of a lock.
func (l *Queues) AddWaiters(lock *registry.LockStatus) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, q := range l.queuesOf(lock.Name) {
		lock.WaiterCount += uint64(len(q.waiters))
		for _, w := range q.waiters[:min(len(q.waiters), maxListedWaiters-len(lock.Waiters))] {
			lock.Waiters = append(lock.Waiters, registry.LockWaiter{OwnerID: w.id.ownerID, SinceMs: w.place / placesPerMs})
		}
	}
}
