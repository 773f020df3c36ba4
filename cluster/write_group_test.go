package cluster

import (
	"cmp"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/writegroup"
)

func TestWriteGroup_SharesOneEntry(t *testing.T) {
	t.Parallel()
	leader := newTestCluster(t, 1, nil).leader()
	for !checkWriteGroup(t, leader) {
		t.Log("the group has followed one of the leader's own writes")
	}
}

// checkWriteGroup returns false if the entry has another write too, since an entry that begins with
// that write does not wait.
func checkWriteGroup(t *testing.T, leader *Node) (conclusive bool) {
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
	time.Sleep(20 * time.Millisecond) // long enough for a commit that must not happen
	committedEarly := len(proposals[0].done) > 0
	_, leave := group.Join(t.Context())
	leave()
	var first *fsm.EntryResult
	entries := make(map[uint64]int)
	for _, p := range proposals {
		out, err := leader.await(t.Context(), p)
		if err != nil {
			t.Fatal(err)
		}
		first = cmp.Or(first, out.entry)
		entries[out.entry.Index]++
	}
	if len(first.Results) > entries[first.Index] {
		return false
	}
	if committedEarly {
		t.Error("a write was committed while a member was missing")
	}
	if len(entries) != 1 {
		t.Errorf("writes by log index: %v", entries)
	}
	return true
}

func TestWriteGroup_BlockedMemberStopsNoWrite(t *testing.T) {
	t.Parallel()
	leader := newTestCluster(t, 1, nil).leader()
	ctx, leave := writegroup.New(2, time.Millisecond).Join(t.Context())
	defer leave()
	if _, err := leader.Propose(ctx, always(new(fsm.Tick))); err != nil {
		t.Fatal(err)
	}
}
