package work

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// runJournal is an attempt's copy of the job's journal. It reads and writes the events; the rules
// are in package journal.
type runJournal struct {
	// mu guards this struct and every step and call of the attempt. A call holds it except
	// during I/O, sleeps and step functions, so the methods below expect it to be held.
	mu journalLock

	// entries is nil until the first call, because most jobs have no steps.
	entries *journal.Journal
	// bytes is the size of their values.
	bytes int
	// origin is that of the first read, or nil if later attempts cannot use what this one learns.
	origin *logOrigin
	// All events up to the sequence read are known, and those up to inherited come from earlier
	// attempts. ahead has this attempt's own events beyond read.
	read, inherited uint64
	ahead           map[uint64]bool
	// reads counts the reads that have started, and lastRead is the number of the latest that
	// succeeded.
	reads, lastRead uint64
	readAt          time.Time
	writes          int
	// reading admits one reader at a time. Unlike a mutex, a channel lets the fake clock of testing/synctest advance.
	reading  chan struct{}
	children childCache

	// clockMs is the latest known time on the cluster's clock, learned at clockAt.
	clockMs uint64
	clockAt time.Time
	// progressed is set once the attempt has recorded an entry or passed a wait that has none.
	progressed bool
	// reshaped lists the steps of an earlier generation that have fields which the handler lacks.
	reshaped []string
	// warnings counts those of each code.
	warnings map[string]int
}

// unlocked runs f without the lock.
func (j *runJournal) unlocked(f func()) {
	defer j.mu.Lock() // first, because Unlock may call a hook that panics
	j.mu.Unlock()
	f()
}

// exclusively runs f while it holds a semaphore.
func (j *runJournal) exclusively(semaphore chan struct{}, f func() error) error {
	j.unlocked(func() { semaphore <- struct{}{} })
	defer func() { <-semaphore }()
	return f()
}

// observeClock takes note of a time that the cluster's clock has reached.
func (j *runJournal) observeClock(ms uint64) {
	if j.clockAt.IsZero() || ms > j.nowMs() {
		j.clockMs, j.clockAt = ms, time.Now()
	}
}

// nowMs estimates the cluster's clock from below, so that replaying a timer needs no call.
func (j *runJournal) nowMs() uint64 { return j.clockMs + uint64(time.Since(j.clockAt).Milliseconds()) }

// until returns the time that is left before the cluster's clock reaches ms.
func (j *runJournal) until(ms uint64) time.Duration {
	return time.Duration(min(ms-min(ms, j.nowMs()), registry.MaxDelayMs)) * time.Millisecond
}

// stale reports that others have appended events, such as a cancel request, between our own.
func (j *runJournal) stale() bool { return len(j.ahead) > 0 && j.writes == 0 }

// readJournal reads the new events, unless a read with at least this number has succeeded.
// Concurrent callers thus share one read.
func (r *leased) readJournal(ctx context.Context, number uint64) error {
	j := &r.journal
	if j.entries == nil {
		j.entries, j.ahead = journal.New(), make(map[uint64]bool)
		j.reading = make(chan struct{}, 1)
		j.children.finished = make(map[string]*jobs.FinishedChild)
		j.observeClock(r.granted.ClaimedAtMs)
		// The claim stands in for the first read, unless a watch would know more by now.
		if r.emptyLog && r.shared.clock()-r.began < watchDelay && len(journal.MissingEventTypes(&r.process)) == 0 {
			j.reads, j.lastRead, j.readAt = 1, 1, time.Now()
			r.owner.journalLoaded()
		}
	}
	if j.lastRead >= number {
		return nil
	}
	return j.exclusively(j.reading, func() (err error) {
		if j.lastRead >= number {
			return nil
		}
		j.reads++
		first, after := j.lastRead == 0, j.read
		var prefix journalPrefix
		var events []registry.ProcessEvent
		var info registry.AnswerInfo
		// The handler's own call options, such as stale reads, must not apply here.
		ctx := registry.WithOptions(ctx, registry.CallOptions{Answer: &info, LargeValues: true})
		j.unlocked(func() {
			if !first {
				events, err = jobs.ReadEvents(ctx, r.shared.registry, r.process.ID, after)
				return
			}
			// The job may come from an older version, or from another client.
			if err = jobs.DeclareEventTypes(ctx, r.shared.registry, &r.process); err == nil {
				prefix, err = r.readPrefix(ctx, &info)
			}
		})
		if err != nil {
			return err
		}
		j.observeClock(info.ClockMs)
		r.addEvents(events)
		j.lastRead, j.readAt = j.reads, time.Now()
		if first {
			r.inherit(&prefix)
		}
		return nil
	})
}

// inherit begins the journal with the events of earlier attempts.
func (r *leased) inherit(prefix *journalPrefix) {
	j := &r.journal
	if prefix.cacheable() {
		j.origin = new(prefix.origin)
	}
	for i := range prefix.cancelRequests {
		r.owner.noteCancelRequest(&prefix.cancelRequests[i])
	}
	for _, entry := range prefix.entries {
		if entry.Kind == journal.KindSignal { // Add numbers it, and other attempts share it
			entry = new(*entry)
		}
		if !j.knows(entry.Sequence) {
			j.add(entry)
		}
	}
	for j.read < prefix.last.Sequence {
		j.learn(j.read + 1)
	}
	j.inherited = j.read
	r.owner.journalChanged()
	r.owner.journalLoaded()
}

func (j *runJournal) add(entry *journal.Entry) {
	j.entries.Add(entry)
	j.bytes += len(entry.Value)
	if entry.Kind == journal.KindSpawn {
		j.children.noteSpawn(entry)
	}
}

func (r *leased) addEvents(events []registry.ProcessEvent) {
	j := &r.journal
	for i := range events {
		event := &events[i]
		if !j.learn(event.Sequence) {
			continue
		}
		if event.EventType == registry.EventCancelRequested {
			// A suspended job is woken only by events after the last one that it has read.
			r.owner.noteCancelRequest(event)
		}
		if entry := journal.Parse(event); entry != nil {
			j.add(entry)
			r.owner.journalChanged()
		}
	}
}

func (j *runJournal) knows(sequence uint64) bool { return sequence <= j.read || j.ahead[sequence] }

// learn marks a sequence as known, and reports whether it was new.
func (j *runJournal) learn(sequence uint64) bool {
	if j.knows(sequence) {
		return false
	}
	for j.ahead[sequence] = true; j.ahead[j.read+1]; j.read++ {
		delete(j.ahead, j.read+1)
	}
	return true
}

// noteOwnEvent keeps an event that is not an entry from making the journal look stale.
func (j *runJournal) noteOwnEvent(sequence uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.lastRead > 0 {
		j.learn(sequence)
	}
}

// keptEvents is how many events the job took over from its previous generation.
func (r *leased) keptEvents() uint64 { return journal.LastContinue(&r.process).KeptEvents }

// watchDelay is how long an attempt runs before its events are watched. Shorter attempts check for
// cancellation only once, when they start.
const watchDelay = 100 * time.Millisecond
