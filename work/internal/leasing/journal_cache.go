package leasing

import (
	"bytes"
	"context"
	"sync/atomic"
	"unsafe"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/lru"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file keeps what attempts have read, so that the next attempt at a job in this worker reads only
// what is new. ADR 0032.
//
// The cache has only what the cluster has returned or, for a kept workflow, acknowledged. A write
// with an unknown outcome, or by a superseded attempt, therefore cannot make it wrong: the next
// attempt reads such an event like any other.

// JournalCache has the journals of recent jobs, and the results that those refer to. Its values stay
// encoded, because a handler may change what it gets.
type JournalCache struct {
	// items has a *journalPrefix, a *childLog or a registry.JSON, depending on the key. They share one limit.
	items    *lru.Cache[cacheKey, any]
	maxBytes int
}

// cacheKey has one field set: the ID of a job, or the hash of a value.
type cacheKey struct{ journalOf, childrenOf, valueHash string }

// cacheItemBytes estimates the memory of an empty item, with its key.
const cacheItemBytes = 512

const entryBytes = int(unsafe.Sizeof(journal.Entry{}))

// NewJournalCache returns an empty cache.
func NewJournalCache(maxBytes int) JournalCache {
	items := lru.New[cacheKey, any](maxBytes)
	items.Evicted = evictWorkflow
	return JournalCache{items, maxBytes}
}

// Bytes returns the size of what is cached.
func (c JournalCache) Bytes() int { return c.items.Bytes() }

// Forget frees the memory of a job that is about to finish.
func (c JournalCache) Forget(id string) {
	item, _ := c.items.Take(cacheKey{journalOf: id})
	evictWorkflow(item)
	c.items.Take(cacheKey{childrenOf: id})
}

// logOrigin identifies an event log that only grows. A job's ID does not: the job may be continued, or
// pruned and submitted again, and a cluster that was restored or has lost writes repeats generations.
// The in-memory registry has neither ID, and cannot lose writes.
type logOrigin struct {
	clusterID string
	// historyID also changes with every leader, which costs each job one full read.
	historyID uint64
	life      uint64
}

// journalPrefix is a job's event log from its start, parsed. Its entries are shared and never change.
type journalPrefix struct {
	origin logOrigin
	// mixed means that its pages had different origins.
	mixed          bool
	entries        []*journal.Entry
	cancelRequests []registry.ProcessEvent
	// last is the last event, of any type. Its sequence is 0 if there is none.
	last  registry.ProcessEvent
	bytes int
	// kept is the job's suspended workflow, or nil.
	kept *Kept
	// replayed counts the calls of the job that this worker has replayed.
	replayed *atomic.Int64
}

// readPrefix returns all events of the job, and reads only those that the cache lacks. ctx must store
// the headers of responses in info. If the job's workflow is kept, it is either returned or closed.
func (a *Attempt) readPrefix(ctx context.Context, info *registry.AnswerInfo, resumes bool) (*journalPrefix, *Kept, error) {
	cache, key := a.Shared.Journals, cacheKey{journalOf: a.Process.ID}
	// Two attempts can overlap, if one has lost its lease. Only the one that takes the prefix appends to it.
	if item, ok := cache.items.Take(key); ok {
		cached := *item.(*journalPrefix)
		kept := cached.kept
		cached.kept = nil
		prefix, valid, err := a.extendPrefix(ctx, info, cached)
		switch resumed := kept.take(&a.Process, valid && resumes); {
		case resumed:
			kept.share(prefix.entries[len(cached.entries):])
			return cache.keep(key, prefix), kept, nil
		case valid:
			return cache.keep(key, prefix), nil, nil
		case err != nil:
			cache.keep(key, cached)
			return nil, nil, err
		}
	}
	cache.Forget(a.Process.ID)
	prefix := journalPrefix{bytes: cacheItemBytes, replayed: new(atomic.Int64)}
	for event, err := range jobs.Events(ctx, a.Shared.Registry, a.Process.ID, 0) {
		if err != nil {
			return nil, nil, err
		}
		prefix.add(&event, a.originOf(info))
	}
	return cache.keep(key, prefix), nil, nil
}

// extendPrefix adds the new events to a cached prefix, if the job's log still begins with it. It reads
// the last event again, as a second check besides the origin.
func (a *Attempt) extendPrefix(ctx context.Context, info *registry.AnswerInfo, prefix journalPrefix) (_ journalPrefix, valid bool, _ error) {
	if prefix.origin.life != a.Process.Life {
		return prefix, false, nil
	}
	for event, err := range jobs.Events(ctx, a.Shared.Registry, a.Process.ID, prefix.last.Sequence-1) {
		switch {
		case err != nil:
			return prefix, false, err
		case a.originOf(info) != prefix.origin:
			return prefix, false, nil
		case valid:
			prefix.add(&event, prefix.origin)
		case sameEvent(&event, &prefix.last):
			valid = true
		default:
			return prefix, false, nil
		}
	}
	return prefix, valid, nil
}

func (a *Attempt) originOf(info *registry.AnswerInfo) logOrigin {
	return logOrigin{info.ClusterID, info.Word, a.Process.Life}
}

func sameEvent(a, b *registry.ProcessEvent) bool {
	return a.Sequence == b.Sequence && a.OccurredAtMs == b.OccurredAtMs && a.EventType == b.EventType &&
		a.ReplayKey == b.ReplayKey && bytes.Equal(a.Payload, b.Payload)
}

func (p *journalPrefix) add(event *registry.ProcessEvent, origin logOrigin) {
	p.mixed = p.mixed || p.last.Sequence > 0 && origin != p.origin
	p.origin, p.last = origin, *event
	size := len(event.Payload) + len(event.ReplayKey)
	if event.EventType == registry.EventCancelRequested {
		p.cancelRequests = append(p.cancelRequests, *event)
		p.bytes += size + int(unsafe.Sizeof(*event))
	}
	if entry := journal.Parse(event); entry != nil {
		p.entries = append(p.entries, entry)
		p.bytes += size + entryBytes
		if entry.Kind == journal.KindWarning && entry.Error != nil && entry.Error.Code == rules.WarningWorkflowReplays {
			p.replayed.Store(maxReplayedCalls + 1) // one warning is enough
		}
	}
}

// cacheable reports whether a later attempt can check the prefix.
func (p *journalPrefix) cacheable() bool { return p.last.Sequence > 0 && !p.mixed }

func (p *journalPrefix) size() int { return p.bytes + len(p.last.Payload) }

func (c JournalCache) keep(key cacheKey, prefix journalPrefix) *journalPrefix {
	if prefix.cacheable() {
		c.items.Put(key, &prefix, prefix.size())
	}
	return &prefix
}

// CachedValue returns a step's result that is in the value store, and calls download unless the cache has
// it. It leaves out those that are too large for an event, since a few would displace all journals.
func (c JournalCache) CachedValue(large *registry.LargeValue, download func() (registry.JSON, error)) (registry.JSON, error) {
	key := cacheKey{valueHash: large.SHA256}
	if item, ok := c.items.Get(key); ok {
		return item.(registry.JSON), nil
	}
	value, err := download()
	if err == nil && len(value) <= registry.MaxJSONBytes {
		c.items.Put(key, value, cacheItemBytes+cap(value))
	}
	return value, err
}
