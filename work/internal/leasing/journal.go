package leasing

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// Journal is an attempt's copy of the job's journal. It reads and writes the events; the rules
// are in package journal.
type Journal struct {
	// The lock guards this struct and every step and call of the attempt. A call holds it except
	// during I/O, sleeps and step functions, so the methods below expect it to be held.
	journalLock

	contents
	// Origin is that of the first read, or nil if later attempts cannot use what this one learns.
	Origin *logOrigin
	// cached is what the first read has offered to the cache, or nil.
	cached *journalPrefix
	// Resumes lets the first read set Resumed. The caller then has to run or close that workflow.
	Resumes bool
	Resumed *Kept
	// The events up to the sequence Inherited come from earlier attempts.
	Inherited uint64
	// Reads counts the reads that have started, and LastRead is the number of the latest that
	// succeeded.
	Reads, LastRead uint64
	writes          int
	// reading admits one reader at a time. Unlike a mutex, a channel lets the fake clock of testing/synctest advance.
	reading chan struct{}

	// ClockMs is the latest known time on the cluster's clock, learned at clockAt.
	ClockMs uint64
	clockAt time.Time
	// warnings counts those of each code.
	warnings map[string]int
}

// contents is the part of a [Journal] that a kept workflow takes to its next attempt.
type contents struct {
	// Entries is nil until the first call, because most jobs have no steps.
	Entries *journal.Journal
	// bytes is the size of their values.
	bytes int
	// written has this attempt's own entries, if the journal has an Origin.
	written []*journal.Entry
	// All events up to the sequence Read are known. ahead has this attempt's own events beyond that.
	Read     uint64
	ahead    map[uint64]bool
	Children ChildCache
	// Reshaped lists the steps of an earlier generation that have fields which the handler lacks.
	Reshaped []string
}

func newContents() contents {
	return contents{Entries: journal.New(), ahead: make(map[uint64]bool), Children: new(ChildCache).forNewAttempt()}
}

// Unlocked runs f without the lock.
func (j *Journal) Unlocked(f func()) {
	defer j.Lock() // first, because Unlock may call a hook that panics
	j.Unlock()
	f()
}

// Exclusively runs f while it holds a semaphore.
func (j *Journal) Exclusively(semaphore chan struct{}, f func() error) error {
	j.Unlocked(func() { semaphore <- struct{}{} })
	defer func() { <-semaphore }()
	return f()
}

// observeClock takes note of a time that the cluster's clock has reached.
func (j *Journal) observeClock(ms uint64) {
	if j.clockAt.IsZero() || ms > j.NowMs() {
		j.ClockMs, j.clockAt = ms, time.Now()
	}
}

// NowMs estimates the cluster's clock from below, so that replaying a timer needs no call.
func (j *Journal) NowMs() uint64 { return j.ClockMs + uint64(time.Since(j.clockAt).Milliseconds()) }

// Stale reports that others have appended events, such as a cancel request, between our own.
func (j *Journal) Stale() bool { return len(j.ahead) > 0 && j.writes == 0 }

// ReadJournal reads the new events, unless a read with at least this number has succeeded.
// Concurrent callers thus share one read.
func (a *Attempt) ReadJournal(ctx context.Context, number uint64) error {
	j := &a.Journal
	if j.Entries == nil {
		j.contents = newContents()
		j.reading = make(chan struct{}, 1)
		j.observeClock(a.Granted.ClaimedAtMs)
		// The claim stands in for the first read, unless a watch would know more by now.
		if a.EmptyLog && a.Shared.Clock()-a.Began < WatchDelay && len(journal.MissingEventTypes(&a.Process)) == 0 {
			j.Reads, j.LastRead = 1, 1
		}
	}
	if j.LastRead >= number {
		return nil
	}
	return j.Exclusively(j.reading, func() (err error) {
		if j.LastRead >= number {
			return nil
		}
		j.Reads++
		first, after, resumes := j.LastRead == 0, j.Read, j.Resumes
		var prefix *journalPrefix
		var kept *Kept
		var events []registry.ProcessEvent
		var info registry.AnswerInfo
		// The handler's own call options, such as stale reads, must not apply here.
		ctx := registry.WithOptions(ctx, registry.CallOptions{Answer: &info, LargeValues: true})
		j.Unlocked(func() {
			if !first {
				events, err = jobs.ReadEvents(ctx, a.Shared.Registry, a.Process.ID, after)
				return
			}
			// An older release or another client may have stored the job without these types.
			if err = jobs.DeclareEventTypes(ctx, a.Shared.Registry, &a.Process); err == nil {
				prefix, kept, err = a.readPrefix(ctx, &info, resumes)
			}
		})
		if err != nil {
			return err
		}
		j.observeClock(info.ClockMs)
		a.addEvents(events)
		j.LastRead = j.Reads
		if first {
			a.inherit(prefix, kept)
		}
		return nil
	})
}

// inherit begins the journal with the events of earlier attempts. kept is nil unless a workflow resumes.
func (a *Attempt) inherit(prefix *journalPrefix, kept *Kept) {
	j, entries := &a.Journal, prefix.entries
	j.cached, j.Resumed = prefix, kept
	if kept != nil {
		j.contents, entries = kept.journal, kept.Recent
		j.Children = j.Children.forNewAttempt()
	}
	if prefix.cacheable() {
		j.Origin = new(prefix.origin)
	}
	for i := range prefix.cancelRequests {
		a.Owner.NoteCancelRequest(&prefix.cancelRequests[i])
	}
	for _, entry := range entries {
		if entry.Kind == journal.KindSignal { // Add numbers it, and other attempts share it
			entry = new(*entry)
		}
		if !j.knows(entry.Sequence) {
			j.add(entry)
		}
	}
	for j.Read < prefix.last.Sequence {
		j.learn(j.Read + 1)
	}
	j.Inherited = j.Read
}

func (j *Journal) add(entry *journal.Entry) {
	j.Entries.Add(entry)
	j.bytes += len(entry.Value)
	if entry.Kind == journal.KindSpawn {
		j.Children.noteSpawn(entry)
	}
}

func (a *Attempt) addEvents(events []registry.ProcessEvent) {
	j := &a.Journal
	for i := range events {
		event := &events[i]
		if !j.learn(event.Sequence) {
			continue
		}
		if event.EventType == registry.EventCancelRequested {
			// A suspended job is woken only by events after the last one that it has read.
			a.Owner.NoteCancelRequest(event)
		}
		if entry := journal.Parse(event); entry != nil {
			j.add(entry)
		}
	}
}

func (j *Journal) knows(sequence uint64) bool { return sequence <= j.Read || j.ahead[sequence] }

// learn marks a sequence as known, and reports whether it was new.
func (j *Journal) learn(sequence uint64) bool {
	if j.knows(sequence) {
		return false
	}
	for j.ahead[sequence] = true; j.ahead[j.Read+1]; j.Read++ {
		delete(j.ahead, j.Read+1)
	}
	return true
}

// NoteOwnEvent keeps an event that is not an entry from making the journal look stale.
func (j *Journal) NoteOwnEvent(sequence uint64) {
	j.Lock()
	defer j.Unlock()
	if j.LastRead > 0 {
		j.learn(sequence)
	}
}

// KeptEvents is how many events the job took over from its previous generation.
func (a *Attempt) KeptEvents() uint64 { return journal.LastContinue(&a.Process).KeptEvents }

// WatchDelay is how long an attempt runs before its events are watched. Shorter attempts check for
// cancellation only once, when they start.
const WatchDelay = 100 * time.Millisecond
