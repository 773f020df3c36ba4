package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

const (
	handoverWait = 300 * time.Millisecond
	maxHandovers = 10
	turnTakers   = 8
	turnTime     = 5 * time.Millisecond
	lockPrograms = 32
	// joinBatch programs join a long queue at once. With a thousand, etcd's calls time out on a busy machine.
	joinBatch = 100
	// deletionLimit is how long to wait for the deletion of temporary locks, which is due after 10 s.
	deletionLimit = 30 * time.Second
)

var lockLoads = []struct {
	name    string
	measure func(*lockTrial, context.Context) error
}{
	{"handover", (*lockTrial).handover},
	{"turns", (*lockTrial).turns},
	{"contention", (*lockTrial).contention},
	{"new-names", (*lockTrial).newNames},
	{"waiters", (*lockTrial).longQueue},
}

func lockLoadNames() (names []string) {
	for _, load := range lockLoads {
		names = append(names, load.name)
	}
	return names
}

// lockTrial is one load on one system in one round.
type lockTrial struct {
	*lockOptions
	tables   lockTables
	system   lockSystem
	id       string
	programs []locker

	// held and lastToken check the mutual exclusion of the trial's lock.
	held      atomic.Bool
	lastToken atomic.Uint64
}

// name differs between trials, because etcd's deleted keys slow a lock down until they are compacted.
func (t *lockTrial) name() string { return "locks/" + t.id }

func (t *lockTrial) add(to *table, row string, value float64) { to.add(row, t.system.Label(), value) }

func (t *lockTrial) connect(ctx context.Context, programs int) error {
	t.programs = make([]locker, programs)
	return t.forEachProgram(func(i int) (err error) {
		t.programs[i], err = t.system.Connect(ctx)
		return err
	})
}

func (t *lockTrial) disconnect() error {
	defer func() { t.programs = nil }()
	return t.forEachProgram(func(i int) error {
		if t.programs[i] == nil {
			return nil
		}
		return t.programs[i].Close()
	})
}

func (t *lockTrial) forEachProgram(do func(i int) error) error {
	var group errgroup.Group
	group.SetLimit(16)
	for i := range t.programs {
		group.Go(func() error { return do(i) })
	}
	return group.Wait()
}

// hold runs work under the trial's lock, and checks that the program is its only holder.
func (t *lockTrial) hold(ctx context.Context, program locker, work func() error) error {
	grant, err := program.Lock(ctx, t.name(), false)
	if err != nil {
		return err
	}
	if t.held.Swap(true) {
		return fmt.Errorf("%s has two holders", t.name())
	}
	if last := t.lastToken.Swap(grant.fencingToken); grant.fencingToken <= last {
		return fmt.Errorf("%s has fencing token %d after %d", t.name(), grant.fencingToken, last)
	}
	err = work()
	t.held.Store(false)
	return errors.Join(err, grant.release(ctx))
}

// yield is the shortest work during which a second holder could be noticed.
func yield() error {
	runtime.Gosched()
	return nil
}

// profiled runs a load. If profiles are wanted, it saves those of Holdfast's leader and of the clients.
func (t *lockTrial) profiled(ctx context.Context, load func() error) error {
	h, ours := t.system.(*holdfastLocks)
	if !ours || t.profiles == "" {
		return load()
	}
	prefix := filepath.Join(t.profiles, t.id)
	clients, err := os.Create(prefix + "-clients.pprof")
	if err != nil {
		return err
	}
	defer clients.Close()
	if err := pprof.StartCPUProfile(clients); err != nil {
		return err
	}
	defer pprof.StopCPUProfile()
	var leader errgroup.Group
	leader.Go(func() error { return h.profileLeader(ctx, t.time, prefix+"-leader.pprof") })
	return errors.Join(load(), leader.Wait())
}

// repeat has every program repeat a step, and counts the steps that each has finished in time. It lets
// the last steps finish, because a canceled wait could leave the lock taken.
func (t *lockTrial) repeat(ctx context.Context, step func(context.Context, locker) error) (counts []int, err error) {
	counts = make([]int, len(t.programs))
	return counts, t.profiled(ctx, func() error {
		group, ctx := errgroup.WithContext(ctx)
		end := time.Now().Add(t.time)
		for i, program := range t.programs {
			group.Go(func() error {
				for {
					if err := step(ctx, program); err != nil || time.Now().After(end) {
						return err
					}
					counts[i]++
				}
			})
		}
		return group.Wait()
	})
}

func (t *lockTrial) perSecond(counts []int) float64 {
	sum := 0
	for _, count := range counts {
		sum += count
	}
	return float64(sum) / t.time.Seconds()
}

func (t *lockTrial) handover(ctx context.Context) error {
	if err := t.connect(ctx, 2); err != nil {
		return err
	}
	var ms []float64
	err := t.profiled(ctx, func() error {
		for range min(maxHandovers, max(1, t.time/handoverWait)) {
			took, err := t.handOverOnce(ctx)
			if err != nil {
				return err
			}
			ms = append(ms, took.Seconds()*1000)
		}
		return nil
	})
	t.add(t.tables.speed, fmt.Sprintf("handover after a wait of %v, median ms", handoverWait), spreadOf(ms).Median)
	return err
}

func (t *lockTrial) handOverOnce(ctx context.Context) (time.Duration, error) {
	var released, granted time.Time
	group, ctx := errgroup.WithContext(ctx)
	waiter := func() error {
		return t.hold(ctx, t.programs[1], func() error {
			granted = time.Now()
			return nil
		})
	}
	group.Go(func() error {
		return t.hold(ctx, t.programs[0], func() error {
			group.Go(waiter)
			time.Sleep(handoverWait)
			released = time.Now()
			return nil
		})
	})
	err := group.Wait()
	return granted.Sub(released), err
}

func (t *lockTrial) turns(ctx context.Context) error {
	if err := t.connect(ctx, turnTakers); err != nil {
		return err
	}
	counts, err := t.repeat(ctx, func(ctx context.Context, program locker) error {
		return t.hold(ctx, program, func() error {
			time.Sleep(turnTime)
			return nil
		})
	})
	fewest, most := float64(slices.Min(counts)), float64(slices.Max(counts))
	t.add(t.tables.turns, "fewest turns", fewest)
	t.add(t.tables.turns, "most turns", most)
	t.add(t.tables.turns, "difference", most-fewest)
	return err
}

func (t *lockTrial) contention(ctx context.Context) error {
	if err := t.connect(ctx, lockPrograms); err != nil {
		return err
	}
	counts, err := t.repeat(ctx, func(ctx context.Context, program locker) error { return t.hold(ctx, program, yield) })
	t.add(t.tables.speed, fmt.Sprintf("%d programs on one lock, grants/s", lockPrograms), t.perSecond(counts))
	return err
}

func (t *lockTrial) newNames(ctx context.Context) error {
	before, err := t.system.Stored(ctx)
	if err != nil {
		return err
	}
	if err := t.connect(ctx, lockPrograms); err != nil {
		return err
	}
	var names atomic.Int64
	counts, err := t.repeat(ctx, func(ctx context.Context, program locker) error {
		grant, err := program.Lock(ctx, fmt.Sprintf("%s/%d", t.name(), names.Add(1)), true)
		if err != nil {
			return err
		}
		return grant.release(ctx)
	})
	// Open sessions are part of the state.
	if err = errors.Join(err, t.disconnect()); err != nil {
		return err
	}
	t.add(t.tables.speed, fmt.Sprintf("%d programs on new names, pairs/s", lockPrograms), t.perSecond(counts))
	// The wait also keeps the deletions out of the next measurement.
	after, err := t.awaitDeletions(ctx, before)
	t.add(t.tables.leftovers, "processes or keys", (after.records-before.records)/float64(names.Load()))
	t.add(t.tables.leftovers, "bytes", (after.bytes-before.bytes)/float64(names.Load()))
	return err
}

// awaitDeletions returns the state once it has no more records than before, or after deletionLimit.
func (t *lockTrial) awaitDeletions(ctx context.Context, before storedState) (storedState, error) {
	for end := time.Now().Add(deletionLimit); ; {
		now, err := t.system.Stored(ctx)
		if err != nil || now.records <= before.records || time.Now().After(end) {
			return now, err
		}
		if !retry.Sleep(ctx, 250*time.Millisecond) {
			return now, ctx.Err()
		}
	}
}

// longQueue reads the leader's counters between four phases: the holder is alone, the waiters join the
// queue, they wait, and each gets the lock once. The first phase shows the leader's own upkeep.
func (t *lockTrial) longQueue(ctx context.Context) error {
	if err := t.connect(ctx, 1+t.waiters); err != nil {
		return err
	}
	var locked, alone, joined, waited, drained reading
	phase := t.time / 2
	group, running := errgroup.WithContext(ctx)
	whileHeld := func() error {
		if err := errors.Join(locked.takeAfter(running, t.system, 0), alone.takeAfter(running, t.system, phase)); err != nil {
			return err
		}
		started := 0
		for batch := range slices.Chunk(t.programs[1:], joinBatch) {
			for _, program := range batch {
				group.Go(func() error { return t.hold(running, program, yield) })
			}
			started += len(batch)
			if err := t.awaitWaiters(running, started); err != nil {
				return err
			}
		}
		// The first call of Holdfast's waiter returns early, so its second call belongs to joining.
		return errors.Join(joined.takeAfter(running, t.system, phase/4), waited.takeAfter(running, t.system, phase))
	}
	group.Go(func() error { return t.hold(running, t.programs[0], whileHeld) })
	if err := group.Wait(); err != nil {
		return err
	}
	if err := drained.takeAfter(ctx, t.system, 0); err != nil {
		return err
	}
	waiters, seconds := float64(t.waiters), waited.at.Sub(joined.at).Seconds()
	t.add(t.tables.queue, "holder alone: writes/s", (alone.writes-locked.writes)/alone.at.Sub(locked.at).Seconds())
	t.add(t.tables.queue, "joining: writes for each waiter", (joined.writes-alone.writes)/waiters)
	t.add(t.tables.queue, "waiting: calls/s", (waited.calls-joined.calls)/seconds)
	t.add(t.tables.queue, "waiting: writes/s", (waited.writes-joined.writes)/seconds)
	t.add(t.tables.queue, "draining: log entries for each handover", (drained.entries-waited.entries)/waiters)
	t.add(t.tables.queue, "draining: writes for each handover", (drained.writes-waited.writes)/waiters)
	t.add(t.tables.queue, "draining: handovers/s", waiters/drained.at.Sub(waited.at).Seconds())
	return nil
}

func (t *lockTrial) awaitWaiters(ctx context.Context, count int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		queued, err := t.system.Waiters(ctx, t.name())
		if err != nil || queued == count {
			return err
		}
		if !retry.Sleep(ctx, 100*time.Millisecond) {
			return fmt.Errorf("only %d of %d programs have joined the queue: %w", queued, count, ctx.Err())
		}
	}
}

// reading is the leader's activity up to one moment.
type reading struct {
	activity
	at time.Time
}

func (r *reading) takeAfter(ctx context.Context, s lockSystem, pause time.Duration) (err error) {
	if !retry.Sleep(ctx, pause) {
		return ctx.Err()
	}
	r.activity, err = s.Activity(ctx)
	r.at = time.Now()
	return err
}
