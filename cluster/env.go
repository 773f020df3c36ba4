package cluster

import (
	"context"
	"iter"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// env holds what every part of a node needs and none owns.
type env struct {
	config  Config
	logger  *slog.Logger
	metrics *metrics
	alarms  *alarmStore
	// living is canceled when the node starts to close. closing is its Done channel.
	living  context.Context
	closing <-chan struct{}
}

// ticks yields once per interval, until ctx is done.
func ticks(ctx context.Context, interval time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case now := <-ticker.C:
				if !yield(now) {
					return
				}
			}
		}
	}
}

// wake signals a channel with a buffer of one, unless a signal is already pending.
func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// inParallel calls ask concurrently for each index below n, and waits for all calls.
func inParallel(n int, ask func(i int)) {
	var asked sync.WaitGroup
	for i := range n {
		asked.Go(func() { ask(i) })
	}
	asked.Wait()
}

// await waits for a Raft future, until ctx is done or limit has elapsed.
func await(ctx context.Context, future raft.Future, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- future.Error() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
