package run

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
)

// repeat replays the faults of an earlier run, each at its original time, or later if the cluster
// is slower. It returns when all faults are done and the run's duration has elapsed.
func (r *run) repeat(ctx context.Context) error {
	for _, earlier := range r.Repeat {
		// Nemeses choose their targets relative to the leader.
		if err := r.world.Lead(ctx, earlier.Leader); err != nil && ctx.Err() == nil {
			return fmt.Errorf("before fault %d: %w", earlier.Number, err)
		}
		if !r.calm(ctx, earlier.at()) {
			return nil
		}
		chosen, err := r.nemesesOf(earlier)
		if err = cmp.Or(err, earlier.restore(r.source)); err != nil {
			return err
		}
		r.faults = max(r.faults, earlier.Number-1)
		now, err := r.round(ctx, chosen)
		if err != nil || r.stuck {
			return err
		}
		if now.Detail != earlier.Detail {
			fmt.Fprintf(r.Progress, "         originally: %s\n", earlier.Detail)
		}
	}
	r.calm(ctx, r.Time)
	return nil
}

// calm waits until the load has run for the given time, and for at least leastCalm. It returns
// false if the run was canceled.
func (r *run) calm(ctx context.Context, until time.Duration) bool {
	select {
	case <-time.After(max(leastCalm, until-time.Since(r.loadBegan))):
		return true
	case <-ctx.Done():
		return false
	}
}

// nemesesOf returns the nemeses of a round, or an error if this run lacks one.
func (s *setup) nemesesOf(round Round) (chosen []nemesis.Nemesis, err error) {
	for _, name := range round.Nemeses {
		i := slices.IndexFunc(s.nemeses, func(n nemesis.Nemesis) bool { return n.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("fault %d cannot be replayed without nemesis %s: %s", round.Number, name, strings.Join(s.skipped, "; "))
		}
		chosen = append(chosen, s.nemeses[i])
	}
	return chosen, nil
}
