package jobapi

import (
	"context"
	"sync"

	"github.com/holdfast-registry/holdfast/registry"
)

// inFlight keeps a repeated request from overlapping the original. That one could otherwise still
// lease jobs that no worker receives, or suspend a job whose handler has been told to proceed.
type inFlight struct{ requests sync.Map }

type request struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// enter cancels the caller's earlier request with the same identity, and waits until it has returned.
func (f *inFlight) enter(ctx context.Context, call, scope, id string) (_ context.Context, leave func(), err error) {
	key := [4]string{call, scope, id}
	if caller := registry.OptionsFrom(ctx).Caller; caller != nil {
		key[3] = caller.Name
	}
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
