package cli

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/nodecmd"
	"github.com/holdfast-registry/holdfast/internal/app/node"
)

// Most of a node's heap is long-lived state, which every GC cycle has to scan. At Go's default GOGC
// of 100, a node under load spent a twelfth of its CPU time on that, so a small heap may grow to
// five times its live size. For a large heap that would mean gigabytes of garbage, so the percentage
// falls as the heap grows. GOGC and GOMEMLIMIT override this.
const (
	maxGCPercent = 400
	minGCPercent = 33
	garbageBytes = 320 << 20
	// paceInterval is short enough to keep up with the restore of a large snapshot.
	paceInterval = time.Second
)

// starting counts the nodes that are loading their data directory. A restore produces little
// garbage, so a collection would only delay startup.
var starting atomic.Int32

// gcPercent returns the GOGC value for a live heap of the given size.
func gcPercent(liveBytes uint64) int {
	return int(min(maxGCPercent, max(minGCPercent, garbageBytes*100/max(1, liveBytes))))
}

// paceCollector adjusts GOGC to the size of the live heap. It never returns.
func paceCollector() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	current := 0
	for ticker := time.NewTicker(paceInterval); ; <-ticker.C {
		metrics.Read(live)
		next := gcPercent(live[0].Value.Uint64())
		if starting.Load() > 0 {
			next = maxGCPercent
		}
		// Each change briefly stops the world, so small ones are skipped.
		if next > current+current/10 || next < current-current/10 {
			debug.SetGCPercent(next)
			current = next
		}
	}
}

// startNode returns an untyped nil on failure, not an interface that holds a nil pointer.
func startNode(ctx context.Context, config node.Config) (nodecmd.RunningNode, error) {
	starting.Add(1)
	defer starting.Add(-1)
	n, err := node.Start(ctx, config)
	if err != nil {
		return nil, err
	}
	return n, nil
}
