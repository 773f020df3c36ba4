package cli

import (
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

// Most of a node's heap is its state. To collect garbage the runtime reads all of
// it, so a small heap may grow to five times what lives before that happens: with
// Go's default of two times, a node under load spent a twelfth of the processor on
// it. In a large heap that would be gigabytes of garbage, so the room for it is
// bounded there. GOGC and GOMEMLIMIT override this.
const (
	maxGCPercent = 400
	minGCPercent = 33
	garbageBytes = 320 << 20
	// paceInterval is short enough for a node that restores a large snapshot.
	paceInterval = time.Second
)

// starting counts the nodes that read their folder. A restore makes little garbage, so a collection
// would only delay the start.
var starting atomic.Int32

// gcPercent is the garbage that is let gather, as a part of what lives.
func gcPercent(liveBytes uint64) int {
	return int(min(maxGCPercent, max(minGCPercent, garbageBytes*100/max(1, liveBytes))))
}

// paceCollector follows the size of the heap for as long as the program runs.
func paceCollector() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	current := 0
	for ticker := time.NewTicker(paceInterval); ; <-ticker.C {
		metrics.Read(live)
		next := gcPercent(live[0].Value.Uint64())
		if starting.Load() > 0 {
			next = maxGCPercent
		}
		// Each change stops the world for a moment.
		if next > current+current/10 || next < current-current/10 {
			debug.SetGCPercent(next)
			current = next
		}
	}
}
