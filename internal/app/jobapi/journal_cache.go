package jobapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/lru"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// journalCache retains parsed journals, so that a request parses only the events that are new. Every use
// checks it against the state. It holds nothing else but waits, which their workers can send again.
type journalCache struct {
	node *cluster.Node
	// mu lets concurrent requests for a job that is not cached share one journal.
	mu    sync.Mutex
	byJob *lru.Cache[string, *parsedJournal]
	limit int

	hits, misses, parsed prometheus.Counter
	metrics              []prometheus.Collector
}

// The cache gets an eighth of the state quota, within these bounds.
const (
	minCacheBytes = 16 << 20
	maxCacheBytes = 1 << 30
)

func newJournalCache(node *cluster.Node, stateQuota uint64) *journalCache {
	limit := min(max(cmp.Or(stateQuota, cluster.AvailableMemory()/4)/8, minCacheBytes), maxCacheBytes)
	c := &journalCache{node: node, limit: int(limit), byJob: lru.New[string, *parsedJournal](int(limit))}
	counter := func(name, help string) prometheus.Counter {
		counter := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		c.metrics = append(c.metrics, counter)
		return counter
	}
	c.hits = counter("holdfast_journal_cache_hits_total", "Reads of a long journal by the job API that found it in the cache.")
	c.misses = counter("holdfast_journal_cache_misses_total", "Reads of a long journal by the job API that parsed all of it.")
	c.parsed = counter("holdfast_journal_events_parsed_total", "Events that the job API has parsed, to decide a request or to send them to a worker.")
	size := prometheus.GaugeOpts{Name: "holdfast_journal_cache_bytes", Help: "Estimated memory of the journals in the job API's cache."}
	c.metrics = append(c.metrics, prometheus.NewGaugeFunc(size, func() float64 { return float64(c.byJob.Bytes()) }))
	return c
}

// parsedJournal is the journal of one generation of a job, up to an event. Its entries never change.
// The rest needs the lock, which no request holds while it waits for a commit or for the value store.
type parsedJournal struct {
	sync.Mutex
	life uint64
	journalIndex
}

type journalIndex struct {
	*journal.Journal
	// last is the event with the sequence end, in the state's own memory.
	end  uint64
	last *registry.ProcessEvent
	// lastProgress is the sequence of the last entry of a step or wait, or with inputs of a workflow.
	lastProgress uint64
	// answered has the numbers of the closed questions, by the hash of the value that closed them.
	answered map[[sha256.Size]byte][]uint64
	// waits has the retained sets of open waits, oldest first.
	waits []*retainedWaits
	bytes int
}

// journalBytes and entryBytes are the memory of an empty journal, and of an entry without its texts.
const (
	journalBytes = 4 << 10
	entryBytes   = 768
)

func newParsedJournal(life uint64) *parsedJournal {
	return &parsedJournal{life: life, journalIndex: newJournalIndex()}
}

func newJournalIndex() journalIndex {
	return journalIndex{Journal: journal.New(), answered: make(map[[sha256.Size]byte][]uint64), bytes: journalBytes}
}

// open returns the journal of a job with all events that have been applied. The caller must unlock it.
// The error is LifeEnded if job is no longer the current generation.
func (c *journalCache) open(ctx context.Context, job *registry.ProcessRecord) (*parsedJournal, error) {
	log, err := readLog(ctx, c.node, job)
	if err != nil {
		return nil, err
	}
	j := c.find(log)
	j.Lock()
	opened := false
	defer func() {
		if !opened { // also after a panic, from which the server recovers
			j.Unlock()
		}
	}()
	if err := c.update(ctx, job, j); err != nil {
		return nil, err
	}
	opened = true
	return j, nil
}

func (c *journalCache) find(log eventLog) *parsedJournal {
	if log.short() {
		c.forget(log.ID) // an earlier generation may have been long
		return newParsedJournal(log.Life.Life)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if j, ok := c.byJob.Get(log.ID); ok && j.life == log.Life.Life {
		c.hits.Inc()
		return j
	}
	c.misses.Inc()
	j := newParsedJournal(log.Life.Life)
	c.byJob.Put(log.ID, j, j.bytes)
	return j
}

// update adds the new events to a journal that the caller has locked.
func (c *journalCache) update(ctx context.Context, job *registry.ProcessRecord, j *parsedJournal) error {
	// A log that was read before the lock was taken could be older than the journal.
	log, err := readLog(ctx, c.node, job)
	if err != nil {
		return err
	}
	if log.Life.Life != j.life {
		return registry.ErrLifeEnded
	}
	if log.Event(j.end) != j.last { // a snapshot has replaced the state
		j.journalIndex = newJournalIndex()
	}
	if j.end == log.LastSequence() {
		return nil
	}
	c.parsed.Add(float64(log.LastSequence() - j.end))
	for j.end < log.LastSequence() {
		j.add(log.Event(j.end + 1))
	}
	if !log.short() {
		c.put(job.ID, j)
	}
	return nil
}

// put stores a locked journal. If it is too large, its waits go first, because they cost less to get again.
func (c *journalCache) put(id string, j *parsedJournal) {
	for j.bytes > c.limit && len(j.waits) > 0 {
		j.takeWaits(j.waits[0].token)
	}
	c.byJob.Put(id, j, j.bytes)
}

func (j *journalIndex) add(event *registry.ProcessEvent) {
	entry := journal.ParseShared(event)
	j.end, j.last = event.Sequence, event
	if event.EventType == rules.EventStep && !journal.IsNote(event) || entry != nil && len(entry.Inputs) > 0 {
		j.lastProgress = event.Sequence
	}
	if entry == nil {
		return
	}
	j.Add(entry)
	// The value shares the state's memory. It still counts, because it outlives a job that is deleted.
	const stringHeaderBytes = 16
	copied := len(event.Payload) - len(entry.Value) + stringHeaderBytes*(len(entry.Trace)+len(entry.Causes)+len(entry.Inputs)+len(entry.Calls))
	j.bytes += entryBytes + len(event.Payload) + 2*len(event.ReplayKey) + copied
	if entry.Kind == journal.KindClosing {
		hash := sha256.Sum256(entry.Value)
		j.answered[hash] = append(j.answered[hash], entry.Question)
	}
}

// closedWith returns the numbers of the questions that a closing with this value has closed, oldest first.
func (j *journalIndex) closedWith(value registry.JSON) []uint64 {
	return j.answered[sha256.Sum256(value)]
}

func (c *journalCache) has(id string) bool {
	_, ok := c.byJob.Get(id)
	return ok
}

// forget frees the journal of a job that needs it no longer.
func (c *journalCache) forget(id string) { c.byJob.Take(id) }

// Metrics returns the metrics of the service's journal cache.
func (s *Service) Metrics() []prometheus.Collector { return s.journals.metrics }
