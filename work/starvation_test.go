package work_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// Covers G17.
func TestLimitKeys_JobWithTwoKeysDoesNotStarve(t *testing.T) {
	const backlog, mostOvertakers = 100, 40
	keys := []string{"provider", "customer"}
	for _, c := range []struct {
		slots    uint64
		priority uint8
		takes    time.Duration
	}{{3, 9, 20 * time.Second}, {1, 0, time.Second}, {1, 0, time.Minute}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			var began effects
			worktest.Run(t, func(w *work.Worker) {
				work.Handle(w, "call", func(ctx context.Context, run *work.Run, d time.Duration) (int, error) {
					began.add(run.ID())
					sleepUnlessDone(ctx, d)
					return 1, nil
				})
			}, func(t *testing.T, r work.Registry) {
				random := rand.New(rand.NewPCG(1, 2))
				fill := func(from, to uint64) {
					for i := from; i < to; i++ {
						for _, key := range keys {
							submit(t, r, "call", c.takes+time.Duration(random.Int64N(int64(c.takes))), work.ID(fmt.Sprint(key, i)), work.LimitKeys(key))
						}
					}
				}
				for _, key := range keys {
					check(t, r.(registry.Limits).SetLimit(t.Context(), registry.LimitTarget{Key: key}, registry.Limit{Running: &c.slots}))
				}
				fill(0, c.slots)
				time.Sleep(c.takes / 2)
				submit(t, r, "call", 0, work.ID("both"), work.Priority(c.priority), work.LimitKeys(keys...))
				fill(c.slots, backlog)
				mustResult(t, r, "both", 1)
				if overtakers := slices.Index(began.all(), "both"); overtakers > mostOvertakers {
					t.Errorf("the job began after %d of %d others", overtakers, 2*backlog)
				}
			})
		})
	}
}
