package lockqueue

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// testLog is a log whose entries the test gathers by hand.
type testLog struct {
	*Queues
	t       *testing.T
	machine *fsm.Machine
	index   uint64
	ended   chan struct{}
}

func nowMs() uint64 { return uint64(time.Now().UnixMilli()) }

func withLog(t *testing.T, name string, test func(*testing.T, *testLog)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			l := &testLog{t: t, machine: fsm.NewMachine(), ended: make(chan struct{})}
			notLeader := func() *registry.Error { return &registry.Error{Code: registry.CodeNotLeader} }
			l.Queues = New(Config{Machine: l.machine, NowMs: nowMs, Wake: func() {}, Ended: l.ended, NotLeader: notLeader})
			l.commit([]fsm.Command{{Body: &fsm.Takeover{Proposer: "n1", ClusterID: "c"}}}, nil)
			test(t, l)
		})
	})
}

// commit applies the commands and then the turns in one entry.
func (l *testLog) commit(commands []fsm.Command, turns []*Turn) {
	ends := []int{len(commands)}
	for _, turn := range turns {
		own, err := turn.Commands()
		if err != nil {
			l.t.Fatal(err)
		}
		commands = append(commands, own...)
		ends = append(ends, len(commands))
	}
	if len(commands) == 0 {
		return
	}
	data, err := fsm.EncodeEntry(fsm.Entry{Term: 1, StampMs: nowMs(), Commands: commands})
	if err != nil {
		l.t.Fatal(err)
	}
	l.index++
	entry, err := l.machine.Apply(l.index, 1, data)
	if err != nil {
		l.t.Fatal(err)
	}
	l.Applied(&entry)
	for i, turn := range turns {
		turn.Applied(entry.Results[ends[i]:ends[i+1]], &entry)
	}
}

func (l *testLog) serve() { l.commit(nil, l.Turns(math.MaxInt)) }

// call returns once the call is in its queue. The owner's ID is also its lease token.
func (l *testLog) call(ctx context.Context, owner string, change func(*Call)) <-chan Outcome {
	identity := registry.LeaseOwnerIdentity{OwnerID: owner, IncarnationID: "1"}
	call := &Call{LockRequest: registry.LockRequest{Name: "lock", Owner: identity, TTLMs: 1500, WaitMs: 2000, Register: true}}
	if change != nil {
		change(call)
	}
	call.Claim.Body = &fsm.ClaimProcessLease{Owner: identity, TTLMs: call.TTLMs, LeaseToken: owner}
	outcome := make(chan Outcome, 1)
	go func() { outcome <- l.Wait(ctx, call) }()
	synctest.Wait()
	return outcome
}

func owners(turns []*Turn) (names []string) {
	for _, turn := range turns {
		names = append(names, turn.call.Owner.OwnerID)
	}
	return names
}

func (l *testLog) wantTurns(turns []*Turn, want ...string) {
	l.t.Helper()
	if got := owners(turns); !slices.Equal(got, want) {
		l.t.Fatalf("the turns are %q, want %q", got, want)
	}
}

func TestQueues(t *testing.T) {
	withLog(t, "a release is followed by one claim, and only with its token", func(t *testing.T, l *testLog) {
		for _, owner := range []string{"holder", "first", "second"} {
			l.call(t.Context(), owner, nil)
		}
		l.serve()
		l.wantTurns(l.TurnsAfter(&fsm.CompleteProcessLease{ProcessID: "lock", LeaseToken: "stale"}, math.MaxInt))
		release := &fsm.CompleteProcessLease{ProcessID: "lock", LeaseToken: "holder"}
		l.wantTurns(l.TurnsAfter(release, math.MaxInt), "first")
		l.wantTurns(l.TurnsAfter(release, math.MaxInt))
	})
	withLog(t, "the entry in which a lease expires has the next claim", func(t *testing.T, l *testLog) {
		l.call(t.Context(), "holder", nil)
		next := l.call(t.Context(), "next", nil)
		l.serve()
		time.Sleep(1499 * time.Millisecond)
		l.wantTurns(l.Turns(math.MaxInt))
		time.Sleep(time.Millisecond)
		l.serve()
		if lease := (<-next).Result.Lease; lease == nil || lease.Owner.OwnerID != "next" {
			t.Errorf("the lease is %+v", lease)
		}
	})
	withLog(t, "waiting for the delay of a recovery writes nothing", func(t *testing.T, l *testLog) {
		l.machine.Begin(fsm.Beginning{ClusterID: "new", Member: fsm.Member{NodeID: "n1"}, First: 1000, ClockMs: nowMs()})
		l.commit([]fsm.Command{{Body: &fsm.Takeover{Proposer: "n1"}}}, nil)
		for range 30 {
			waiting := l.call(t.Context(), "waiter", func(c *Call) { c.WaitMs = 1000 })
			l.call(t.Context(), "tries once", func(c *Call) { c.Name, c.Slots, c.WaitMs = "semaphore", 2, 0 })
			l.wantTurns(l.Turns(math.MaxInt))
			<-waiting
			l.commit([]fsm.Command{{Body: &fsm.Tick{}}}, nil)
		}
		l.call(t.Context(), "waiter", nil)
		l.wantTurns(l.Turns(math.MaxInt), "waiter")
	})
	withLog(t, "places from an earlier leader restore the order", func(t *testing.T, l *testLog) {
		place := func(aheadMs int) func(*Call) {
			return func(c *Call) { c.Slots, c.Place = 3, uint64(int(nowMs())+aheadMs)*placesPerMs }
		}
		l.call(t.Context(), "second", place(5000))
		l.call(t.Context(), "third", func(c *Call) { c.Slots = 3 })
		l.call(t.Context(), "first", place(-5000))
		l.wantTurns(l.Turns(math.MaxInt), "first", "second", "third")
	})
	withLog(t, "a retry during a claim gets no second slot", func(t *testing.T, l *testLog) {
		slots := func(c *Call) { c.Slots = 2 }
		l.call(t.Context(), "waiter", slots)
		inFlight := l.Turns(math.MaxInt)
		retry := l.call(t.Context(), "waiter", slots)
		l.wantTurns(l.Turns(math.MaxInt))
		l.commit(nil, inFlight)
		l.serve()
		if lease := (<-retry).Result.Lease; lease.ProcessID != "lock/slot-0" || lease.FencingToken != 1 {
			t.Errorf("the retry got %+v", lease)
		}
	})
	withLog(t, "the holder's calls pass the queue, one at a time", func(t *testing.T, l *testLog) {
		l.call(t.Context(), "holder", nil)
		l.call(t.Context(), "waiter", nil)
		l.serve()
		l.call(t.Context(), "holder", nil)
		l.call(t.Context(), "holder", nil)
		for range 2 {
			turns := l.Turns(math.MaxInt)
			l.wantTurns(turns, "holder")
			l.commit(nil, turns)
		}
	})
	withLog(t, "a canceled call leaves the turn to its waiter's other call", func(t *testing.T, l *testLog) {
		l.call(t.Context(), "waiter", nil)
		ctx, cancel := context.WithCancel(t.Context())
		var newest *Call
		l.call(ctx, "waiter", func(c *Call) { newest = c })
		newest.canceled = func() error { return context.Canceled } // before Wait has noticed
		l.wantTurns(l.Turns(math.MaxInt))
		cancel()
		synctest.Wait()
		l.wantTurns(l.Turns(math.MaxInt), "waiter")
	})
	withLog(t, "turns that do not fit go into the next entries", func(t *testing.T, l *testLog) {
		var outcomes []<-chan Outcome
		for i := range 10 {
			outcomes = append(outcomes, l.call(t.Context(), fmt.Sprint(i), func(c *Call) { c.Slots, c.WaitMs = 10, 0 }))
		}
		for range 5 {
			turns := l.Turns(2 * TurnBytes)
			if len(turns) != 2 {
				t.Fatalf("the turns are %q", owners(turns))
			}
			l.commit(nil, turns)
		}
		for i, outcome := range outcomes {
			if (<-outcome).Result.Lease == nil {
				t.Errorf("call %d got no slot", i)
			}
		}
	})
	withLog(t, "a call that may not wait gets a delay, which its place outlasts", func(t *testing.T, l *testLog) {
		l.call(t.Context(), "holder", func(c *Call) { c.TTLMs = 60_000 })
		delayed := l.call(t.Context(), "delayed", func(c *Call) { c.WaitMs, c.KeepPlace = 0, true })
		l.serve()
		outcome := <-delayed
		time.Sleep(time.Duration(outcome.RetryAfterMs+100) * time.Millisecond)
		if outcome.RetryAfterMs == 0 || outcome.Place == 0 || l.Waiters() != 1 {
			t.Errorf("the outcome is %+v, and there are %d waiters", outcome, l.Waiters())
		}
		time.Sleep(time.Minute)
		if l.Waiters() != 0 || len(l.byName) != 0 || len(l.placesOf) != 0 {
			t.Errorf("%d waiters and %d queues are left", l.Waiters(), len(l.byName))
		}
	})
	withLog(t, "without a place, a call gets only a free lock", func(t *testing.T, l *testLog) {
		l.placesOf["app"] = maxPlaces / 2
		asApp := func(c *Call) { c.Caller = &registry.Caller{Name: "app"} }
		first, second := l.call(t.Context(), "first", asApp), l.call(t.Context(), "second", asApp)
		l.call(t.Context(), "another caller", nil)
		l.serve()
		if err := (<-first).Err; err != nil {
			t.Error(err)
		}
		if err := (<-second).Err; registry.CodeOf(err) != registry.CodeOverloaded || l.Waiters() != 1 {
			t.Errorf("the error is %v, and there are %d waiters", err, l.Waiters())
		}
	})
	withLog(t, "an interrupted call is definite unless its claim is in flight", func(t *testing.T, l *testLog) {
		ctx, cancel := context.WithCancel(t.Context())
		inFlight, canceled, deposed := l.call(ctx, "a", nil), l.call(ctx, "b", nil), l.call(t.Context(), "c", nil)
		l.wantTurns(l.Turns(math.MaxInt), "a")
		cancel()
		synctest.Wait()
		close(l.ended)
		got := []registry.Code{registry.CodeOf((<-inFlight).Err), registry.CodeOf((<-canceled).Err), registry.CodeOf((<-deposed).Err)}
		if !slices.Equal(got, []registry.Code{registry.CodeOutcomeUnknown, registry.CodeNoLeader, registry.CodeNotLeader}) {
			t.Errorf("the codes are %v", got)
		}
	})
}

func TestAwaitChanges(t *testing.T) {
	flood := func(l *testLog) {
		for i := range keptChanges + 1 {
			l.Applied(&fsm.EntryResult{Holders: []fsm.HolderChange{{ProcessID: fmt.Sprint("orders/", i), Lock: true}}})
		}
	}
	filter := registry.LockFilter{Name: "leader"}
	withLog(t, "a slow observer lists again, and memory stays bounded", func(t *testing.T, l *testLog) {
		cursor := l.AwaitChanges(t.Context(), filter, nil, "", 0).Cursor
		flood(l)
		if found := l.AwaitChanges(t.Context(), filter, nil, cursor, 0); !found.Relist || len(l.changes.ring) != keptChanges {
			t.Errorf("found %+v in %d changes", found, len(l.changes.ring))
		}
	})
	withLog(t, "a waiting observer is not overtaken by the changes of other locks", func(t *testing.T, l *testLog) {
		cursor := l.AwaitChanges(t.Context(), filter, nil, "", 0).Cursor
		time.AfterFunc(time.Second, func() {
			flood(l)
			l.Applied(&fsm.EntryResult{Holders: []fsm.HolderChange{{ProcessID: "leader", Lock: true}}})
		})
		if found := l.AwaitChanges(t.Context(), filter, nil, cursor, time.Minute); found.Relist || len(found.Changed) != 1 || l.Observed() {
			t.Errorf("found %+v", found)
		}
	})
}
