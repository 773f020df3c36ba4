// This test waits until all goroutines are blocked, and the race detector has no simulated time.
//go:build !race

package cluster

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/simhook"
	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/registry"
)

// At its shutdown, Raft either delivers a committed entry or drops it, at random. The rounds make a
// drop all but certain. The test sets a global hook, so it must not be parallel.
func TestClose_EndsTheCallsWhoseEntryRaftDrops(t *testing.T) {
	owner := registry.LeaseOwnerIdentity{OwnerID: "me", IncarnationID: "1"}
	for name, call := range map[string]func(context.Context, *Node) error{
		"a write": func(ctx context.Context, n *Node) error {
			_, err := n.RegisterProcess(ctx, registration("p"))
			return err
		},
		"the claim of a lock": func(ctx context.Context, n *Node) error {
			_, err := n.AcquireLock(ctx, registry.LockRequest{Name: "lock", Owner: owner, TTLMs: 60_000, Register: true})
			return err
		},
	} {
		for range 10 {
			t.Run(name, func(t *testing.T) {
				simtime.Test(t, func(t *testing.T) { closeBeforeApplying(t, call) })
			})
		}
	}
}

// closeBeforeApplying closes a node while the call's entry is committed, and waits for the state machine.
func closeBeforeApplying(t *testing.T, call func(context.Context, *Node) error) {
	var busy atomic.Bool
	release := make(chan struct{})
	original := simhook.Applying
	t.Cleanup(func() { simhook.Applying = original })
	simhook.Applying = func(string, uint64, uint64, []byte) {
		if busy.Load() {
			<-release
		}
	}
	c := newTestCluster(t, 1, noRecords)
	n := c.leader()
	synctest.Wait()

	// The state machine rejects this entry of another term, so it only occupies Raft's goroutine.
	stale, err := fsm.EncodeEntry(fsm.Entry{Term: 1, Commands: []fsm.Command{{Body: n.takeover()}}})
	if err != nil {
		t.Fatal(err)
	}
	busy.Store(true)
	n.raft.Apply(stale, patience)
	synctest.Wait()

	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	returned := make(chan error, 1)
	go func() { returned <- call(ctx, n) }()
	synctest.Wait()
	go c.stop("n1")
	synctest.Wait()
	close(release)
	if err := <-returned; registry.CodeOf(err) != registry.CodeOutcomeUnknown || ctx.Err() != nil {
		t.Errorf("got %v, want an unknown outcome before the deadline", err)
	}
	synctest.Wait()
}
