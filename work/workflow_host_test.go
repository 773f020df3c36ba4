package work

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

func TestFirstPoll_AllowsForAPostponedWatch(t *testing.T) {
	w := NewWorker(new(client.Client), WithLeaseTTL(30*time.Second))
	if got, want := w.longestFollowDelay(), leasing.WatchDelay+time.Second; got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}
