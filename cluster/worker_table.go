package cluster

import (
	"maps"
	"slices"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// workerWindowMs is how long a silent worker stays listed, and how long a new leader listens
	// before it trusts its list. It exceeds the longest poll, for which a worker may be stuck on a
	// former leader that it cannot reach.
	workerWindowMs = registry.MaxClaimWaitMs + 30_000
	// maxWorkers and maxWorkerBytes limit the table, and also one response.
	maxWorkers     = 10_000
	maxWorkerBytes = 8 << 20
	// workerSweepMs is the shortest interval between scans of a full table.
	workerSweepMs = 1000
)

// workerID identifies a worker. Owner IDs alone do not, because workers may share one.
type workerID struct {
	name, hostID, caller string
	pid                  uint32
}

// poller is what is known of a worker's requests for one set of kinds. A worker has several if an
// application runs several work.Worker values under the default ID.
type poller struct {
	// kinds is sorted and immutable. Empty means all kinds.
	kinds         []string
	host, version string
	slots, hung   uint32
	awaitsFormat  bool
	// handlers comes from the latest claim. It is nil if the worker has only reported itself.
	handlers *handlers
	// polls counts the claims in flight.
	polls  int
	lastMs uint64
	// polledMs is when the latest claim returned.
	polledMs uint64
	// unheard marks an entry that ListWorkers inferred from a lease.
	unheard bool
}

// handlers is what a worker can run. It is immutable.
type handlers struct {
	versions    []registry.HandlerVersion
	workflows   []registry.WorkflowHandler
	language    string
	derivesKeys bool
}

func (h *handlers) of(kind string) rules.Handlers {
	return rules.HandlersFor(h.versions, h.workflows, kind)
}

// mayQualify reports whether the worker can take a job with these needs, as far as is known.
func (p *poller) mayQualify(kind, workflow string, version uint32, derivedKeys bool) bool {
	h := p.handlers
	return h == nil || h.of(kind).Replays(workflow, version) && (h.derivesKeys || !derivedKeys)
}

func (p *poller) accepts(kind string) bool {
	_, found := slices.BinarySearch(p.kinds, kind)
	return found || len(p.kinds) == 0
}

func (p *poller) recent(nowMs uint64) bool { return p.polls > 0 || nowMs < p.lastMs+workerWindowMs }

// sincePoll returns the time since a claim was in flight, and false if there has been none.
func (p *poller) sincePoll(nowMs uint64) (uint64, bool) {
	if p.polls > 0 {
		return 0, true
	}
	return nowMs - min(nowMs, p.polledMs), p.handlers != nil
}

// pollerBytes is the size of the texts that identify an entry. Those of a report are short.
func pollerBytes(id workerID, kinds []string) int {
	return len(id.name) + len(id.hostID) + len(id.caller) + textBytes(kinds)
}

func textBytes(texts []string) (bytes int) {
	for _, text := range texts {
		bytes += 16 + len(text)
	}
	return bytes
}

// workerTable records the workers that have called this node since it last became the leader. Its
// times are monotonic, so a reset of the cluster clock does not affect it.
type workerTable struct {
	mu      sync.Mutex
	pollers map[workerID][]*poller
	// withLanguage has, for each kind, the latest caller that has a language and a plain handler for it.
	withLanguage map[string]*poller
	count        int
	bytes        int
	// completeAtMs is when every live worker will have had time to call and been recorded.
	completeAtMs uint64
	nextSweepMs  uint64
}

// reset empties the table at a takeover.
func (t *workerTable) reset(nowMs uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pollers, t.count, t.bytes = make(map[workerID][]*poller), 0, 0
	t.withLanguage = make(map[string]*poller)
	t.completeAtMs, t.nextSweepMs = nowMs+workerWindowMs, 0
}

// contact records a call, and returns the caller's entry after passing it to update. If the table
// is full it returns nil.
func (t *workerTable) contact(id workerID, kinds []string, nowMs uint64, update func(*poller)) *poller {
	kinds = slices.Compact(slices.Sorted(slices.Values(kinds)))
	t.mu.Lock()
	defer t.mu.Unlock()
	var p *poller
	if i := slices.IndexFunc(t.pollers[id], func(p *poller) bool { return slices.Equal(p.kinds, kinds) }); i >= 0 {
		p = t.pollers[id][i]
	} else if bytes := pollerBytes(id, kinds); t.makeRoom(bytes, nowMs) {
		p = &poller{kinds: kinds}
		t.pollers[id], t.count, t.bytes = append(t.pollers[id], p), t.count+1, t.bytes+bytes
	} else {
		t.completeAtMs = nowMs + workerWindowMs
		return nil
	}
	p.lastMs = nowMs
	update(p)
	for _, kind := range kinds {
		if p.hasLanguageFor(kind) {
			t.withLanguage[kind] = p
		}
	}
	return p
}

func (p *poller) hasLanguageFor(kind string) bool {
	return p.handlers != nil && p.handlers.language != "" && p.handlers.of(kind).Plain
}

// handlersWithLanguage returns the plain handler of a recent worker with a language, for each kind that has one.
func (t *workerTable) handlersWithLanguage(kinds []string, nowMs uint64) (found []registry.HandlerVersion) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, kind := range kinds {
		// A worker that was rolled back can have the identity of its predecessor.
		if p := t.withLanguage[kind]; p != nil && p.recent(nowMs) && p.hasLanguageFor(kind) {
			found = append(found, registry.HandlerVersion{Kind: kind, Version: p.handlers.of(kind).PlainVersion})
		}
	}
	return found
}

// makeRoom deletes silent workers if the table is full, and reports whether a new entry fits.
func (t *workerTable) makeRoom(bytes int, nowMs uint64) bool {
	fits := func() bool { return t.count < maxWorkers && t.bytes+bytes <= maxWorkerBytes }
	if fits() || nowMs < t.nextSweepMs {
		return fits()
	}
	t.nextSweepMs = nowMs + workerSweepMs
	maps.DeleteFunc(t.withLanguage, func(_ string, p *poller) bool { return !p.recent(nowMs) })
	for id, pollers := range t.pollers {
		t.pollers[id] = slices.DeleteFunc(pollers, func(p *poller) bool {
			if !p.recent(nowMs) {
				t.count, t.bytes = t.count-1, t.bytes-pollerBytes(id, p.kinds)
			}
			return !p.recent(nowMs)
		})
		if len(t.pollers[id]) == 0 {
			delete(t.pollers, id)
		}
	}
	return fits()
}

// endPoll records that a claim has returned. p may be nil.
func (t *workerTable) endPoll(p *poller, nowMs uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p != nil {
		p.polls--
		p.lastMs, p.polledMs = nowMs, nowMs
	}
}

// renewed records a lease renewal, which is all that a busy worker sends unless it reports itself.
func (t *workerTable) renewed(id workerID, kind string, nowMs uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.pollers[id] {
		if p.accepts(kind) {
			p.lastMs = nowMs
		}
	}
}

// read returns copies of the entries that are recent or belong to a worker that is running one of
// their kinds, and whether every live worker has had the chance to be among them.
func (t *workerTable) read(nowMs uint64, running map[workerID]map[string]int) (live map[workerID][]poller, complete bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	live = make(map[workerID][]poller)
	for id, pollers := range t.pollers {
		for _, p := range pollers {
			busy := false
			for kind := range running[id] {
				busy = busy || p.accepts(kind)
			}
			if busy || p.recent(nowMs) {
				live[id] = append(live[id], *p)
			}
		}
	}
	return live, nowMs >= t.completeAtMs
}
