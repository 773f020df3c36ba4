package jobapi

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// inFlight keeps a repeated request from overlapping the original. That one could otherwise still
// lease jobs that no worker receives, or suspend a job whose handler has been told to proceed.
type inFlight struct{ requests sync.Map }

type request struct {
	cancel context.CancelFunc
	done   chan struct{}
}

func requestKey(ctx context.Context, call, scope, id string) [4]string {
	return [4]string{call, scope, id, cmp.Or(registry.OptionsFrom(ctx).Caller, new(registry.Caller)).Name}
}

// enter cancels the caller's earlier request with the same identity, and waits until it has returned.
func (f *inFlight) enter(ctx context.Context, call, scope, id string) (_ context.Context, leave func(), err error) {
	key := requestKey(ctx, call, scope, id)
	ctx, cancel := context.WithCancel(ctx)
	own := &request{cancel, make(chan struct{})}
	for {
		earlier, found := f.requests.LoadOrStore(key, own)
		if !found {
			return ctx, func() { f.requests.Delete(key); close(own.done); cancel() }, nil
		}
		earlier.(*request).cancel()
		select {
		case <-earlier.(*request).done:
		case <-ctx.Done():
			cancel()
			return nil, nil, registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "an earlier copy of this request is still in progress: try again")
		}
	}
}

// repeatedPolls remembers the polls that have been repeated lately. The original may arrive after its
// repeat, through another node, and nothing would receive its jobs.
type repeatedPolls struct{ polls sync.Map }

// overtakingTime is longer than a follower holds a request while it waits for a leader.
const overtakingTime = 10 * time.Second

// overtakes takes note of a poll, and reports whether it is an original whose repeat came first.
func (r *repeatedPolls) overtakes(ctx context.Context, owner registry.LeaseOwnerIdentity, repeat bool) bool {
	key := requestKey(ctx, "poll", owner.OwnerID, owner.IncarnationID)
	if !repeat {
		_, overtaken := r.polls.Load(key)
		return overtaken
	}
	if _, known := r.polls.LoadOrStore(key, true); !known {
		time.AfterFunc(overtakingTime, func() { r.polls.Delete(key) })
	}
	return false
}
