package work

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

// maxAsking is how many alike steps of a function ask for permits at a time. Every replay repeats their
// requests, so a long queue of one job would otherwise cost the cluster the square of its length.
const maxAsking = 32

// permitLane has the steps of one function that have the same keys and units.
type permitLane struct {
	asking int
	// queue has a channel for each further step, which is closed when it may ask.
	queue []chan struct{}
}

// enterLane returns when the step may ask. The caller must call leave, even after an error.
func (c *call) enterLane(ctx context.Context, m *leasing.Meter) (leave func(), err error) {
	waits := &c.run.permits
	name := fmt.Sprintf("%q %q", c.step.path, m.LimitKeys)
	for _, amount := range m.Estimate {
		name += " " + amount.Unit
	}
	if waits.lanes == nil {
		waits.lanes = make(map[string]*permitLane)
	}
	lane := cmp.Or(waits.lanes[name], new(permitLane))
	waits.lanes[name] = lane
	turn := make(chan struct{})
	lane.queue = append(lane.queue, turn)
	lane.admit()
	admitted := func() bool { return hasHappened(turn) }
	leave = func() {
		if admitted() {
			lane.asking--
		} else {
			lane.queue = slices.DeleteFunc(lane.queue, func(other chan struct{}) bool { return other == turn })
		}
		lane.admit()
		if lane.asking == 0 {
			delete(waits.lanes, name)
		}
	}
	if admitted() {
		return leave, nil
	}
	w := &wait{Condition: jobs.Condition{Permits: true}, wake: turn, ready: admitted, queued: true, inPlace: jobs.AtMostOnce(&c.run.Process)}
	return leave, cmp.Or(c.block(ctx, w), c.checkStart(ctx))
}

func (l *permitLane) admit() {
	for ; l.asking < maxAsking && len(l.queue) > 0; l.queue = l.queue[1:] {
		close(l.queue[0])
		l.asking++
	}
}
