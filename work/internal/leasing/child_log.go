package leasing

import (
	"sync"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
)

// childLog is what a worker has learned about the attached children of one generation of a job. The
// job's attempts share it through the journal cache, so that each result is read about once.
type childLog struct {
	// origin is that of the job's journal. It is nil if the log is private to an attempt.
	origin *logOrigin

	mu        sync.Mutex
	succeeded map[string]*jobs.FinishedChild
	// failed has only IDs, because such a child may have been continued since.
	failed map[string]bool
	// Every child that finished before untilMs, on the cluster's clock, is in one of the two.
	untilMs uint64
	// fruitless counts the lists since a child was added, and fullLists those that this has caused.
	fruitless, fullLists int
	bytes                int
}

const (
	// childBytes estimates the memory of a child in the log, without its ID and result.
	childBytes = 320
	// firstFullList is more than the polls of a wait that lingers and is then suspended.
	firstFullList = 16
)

// childLogOf returns the log of a job whose journal has this origin.
func (c JournalCache) childLogOf(id string, origin *logOrigin) *childLog {
	item, _ := c.items.Get(cacheKey{childrenOf: id})
	if log, ok := item.(*childLog); ok && origin != nil && *log.origin == *origin {
		return log
	}
	return &childLog{origin: origin, succeeded: make(map[string]*jobs.FinishedChild), failed: make(map[string]bool), bytes: cacheItemBytes}
}

// keepChildLog stores a log, or updates its size.
func (c JournalCache) keepChildLog(id string, log *childLog) {
	log.mu.Lock()
	defer log.mu.Unlock()
	if log.origin != nil {
		c.items.Put(cacheKey{childrenOf: id}, log, log.bytes)
	}
}

// childRead is the plan for looking up some children.
type childRead struct {
	// unknown has all that have to be read. Of those, unlisted may have finished although a list of
	// the children that have finished since sinceMs lacks them.
	unknown, unlisted []string
	sinceMs           uint64
}

// plan adds those of the children that have succeeded to finished, and returns how to read the others.
func (l *childLog) plan(ids []string, finished map[string]*jobs.FinishedChild, detached map[string]bool) childRead {
	l.mu.Lock()
	defer l.mu.Unlock()
	read := childRead{sinceMs: l.untilMs}
	for _, id := range ids {
		switch {
		case finished[id] != nil:
		case detached[id] || l.failed[id]: // a detached child may be deleted, or wait for our serial key
			read.unknown, read.unlisted = append(read.unknown, id), append(read.unlisted, id)
		case l.succeeded[id] != nil:
			finished[id] = l.succeeded[id]
		default:
			read.unknown = append(read.unknown, id)
		}
	}
	if len(read.unknown)-len(read.unlisted) <= maxSingleReads {
		read.unlisted = read.unknown
	} else if l.dueForFullList() {
		read.sinceMs = 0
	}
	return read
}

// dueForFullList counts a list by time, and reports whether it should be one of all children instead.
// The former misses a child if the cluster's clock was set back, or if the worker's token does not cover
// its kind, and the job would then be woken again and again. Each full list doubles the number of
// fruitless ones before the next, so slow children cause only a few.
func (l *childLog) dueForFullList() bool {
	l.fruitless++
	if l.fruitless < firstFullList<<l.fullLists {
		return false
	}
	l.fruitless = 0
	l.fullLists++
	return true
}

// add notes children that have finished. Unless untilMs is 0, they are all that finished before it and
// that the log lacked.
func (l *childLog) add(found map[string]*jobs.FinishedChild, detached map[string]bool, untilMs uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, child := range found {
		switch {
		case detached[id] || l.succeeded[id] != nil:
		case !child.Failed():
			l.succeeded[id], l.fruitless = child, 0
			l.bytes += childBytes + len(id) + len(child.Output.Value)
			delete(l.failed, id)
		case !l.failed[id]:
			l.failed[id], l.fruitless = true, 0
			l.bytes += childBytes + len(id)
		}
	}
	if untilMs > 0 {
		l.untilMs = untilMs
	}
}
