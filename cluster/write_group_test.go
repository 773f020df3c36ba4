package cluster

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/writegroup"
)

func TestWriteGroup_SharesOneEntry(t *testing.T) {
	simulate(t, func(t *testing.T) {
		// An entry that began with one of the leader's own writes would not wait for the group.
		leader := newTestCluster(t, 1, noRecords).leader()
		const writers = 20
		group := writegroup.New(writers+1, time.Minute)
		var proposals []*proposal
		for range writers {
			ctx, leave := group.Join(t.Context())
			p, err := leader.enqueue(ctx, always(new(fsm.Tick)))
			if err != nil {
				t.Fatal(err)
			}
			leave() // must not count a second time
			proposals = append(proposals, p)
		}
		select {
		case <-proposals[0].done:
			t.Fatal("a write was committed while a member was missing")
		case <-time.After(20 * time.Millisecond): // simulated time passes only once the proposer is blocked
		}
		_, leave := group.Join(t.Context())
		leave()
		entries := make(map[uint64]int)
		for _, p := range proposals {
			out, err := leader.await(t.Context(), p)
			if err != nil {
				t.Fatal(err)
			}
			entries[out.entry.Index]++
		}
		if len(entries) != 1 {
			t.Errorf("writes by log index: %v", entries)
		}
	})
}

func TestWriteGroup_BlockedMemberStopsNoWrite(t *testing.T) {
	simulate(t, func(t *testing.T) {
		leader := newTestCluster(t, 1, nil).leader()
		ctx, leave := writegroup.New(2, time.Millisecond).Join(t.Context())
		defer leave()
		if _, err := leader.Propose(ctx, always(new(fsm.Tick))); err != nil {
			t.Fatal(err)
		}
	})
}
