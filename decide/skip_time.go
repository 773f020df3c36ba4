package decide

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
)

// SkipTime proposes a skip, in a cluster for tests. Whether it happened shows on the clock.
// As a method, it would become part of every registry that embeds this one.
func SkipTime(ctx context.Context, r *Registry, skip fsm.SkipTime) error {
	nowMs := r.clock.NowMs()
	r.heard.outlast(nowMs, min(nowMs+skip.MaxMs, cmp.Or(skip.UntilMs, math.MaxUint64)))
	return r.write(unstamped(ctx), nil, &skip)
}

// outlast extends the live declarations beyond a skip. Otherwise their schedules would look dropped
// by workers that have had no time to repeat them.
func (h *heard) outlast(nowMs, untilMs uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, known := range h.schedules {
		known.declarations = slices.Clone(known.declarations)
		for i := range known.declarations {
			if d := &known.declarations[i]; d.untilMs > nowMs {
				d.untilMs = max(d.untilMs, untilMs+min(d.ttlMs, d.untilMs-nowMs))
			}
		}
		h.schedules[key] = known
	}
}
