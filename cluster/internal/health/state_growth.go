package health

import (
	"sync"
	"time"
)

const (
	// growthStep is the sampling interval, and growthSpan how long samples are retained.
	growthStep = 10 * time.Minute
	growthSpan = 24 * time.Hour
	// growthLeast is the shortest observation period that yields a forecast.
	growthLeast = time.Hour
)

// Growth tracks the size of the state over the last day. The zero value is ready to use, and it is
// safe for concurrent use.
type Growth struct {
	mu sync.Mutex
	// sizes holds the samples, oldest first.
	sizes []sizeAt
}

type sizeAt struct {
	at    time.Time
	bytes uint64
}

// Record adds a sample, unless the previous one is more recent than the sampling interval.
func (g *Growth) Record(at time.Time, bytes uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n := len(g.sizes); n > 0 && at.Sub(g.sizes[n-1].at) < growthStep {
		return
	}
	for len(g.sizes) > 0 && at.Sub(g.sizes[0].at) > growthSpan {
		g.sizes = g.sizes[1:]
	}
	g.sizes = append(g.sizes, sizeAt{at, bytes})
}

// FullAtMs extrapolates when the state will reach the quota, in epoch milliseconds. It returns 0 if
// the state is not growing, is already full, or has been observed for less than an hour.
func (g *Growth) FullAtMs(quota uint64) uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.sizes) == 0 {
		return 0
	}
	first, last := g.sizes[0], g.sizes[len(g.sizes)-1]
	seen := last.at.Sub(first.at)
	if seen < growthLeast || last.bytes <= first.bytes || last.bytes >= quota {
		return 0
	}
	left := float64(quota-last.bytes) / float64(last.bytes-first.bytes) * float64(seen.Milliseconds())
	if left > float64((100 * 366 * 24 * time.Hour).Milliseconds()) {
		return 0
	}
	return uint64(last.at.UnixMilli()) + uint64(left)
}
