package work

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

func TestFirstPoll_AllowsForAPostponedWatch(t *testing.T) {
	w := NewWorker(new(client.Client), WithLeaseTTL(30*time.Second))
	HandleWorkflow(w, "workflow", func(context.Context, *Run, any) (any, error) { return nil, nil })
	for kind, want := range map[string]time.Duration{"plain": leasing.WatchDelay, "workflow": leasing.WatchDelay + time.Second} {
		if got := w.longestFollowDelay(kind); got != want {
			t.Errorf("%s: got %v, want %v", kind, got, want)
		}
	}
}
