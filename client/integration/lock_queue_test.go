package integration_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

func awaitWaiters(t *testing.T, c *client.Client, want int) {
	t.Helper()
	nodetest.Eventually(t, fmt.Sprint(want, " waiters"), func() error {
		page, err := c.ListLocks(t.Context(), registry.LockFilter{Name: "nightly"}, registry.PageRequest{})
		if err == nil && page.Items[0].WaiterCount != uint64(want) {
			err = fmt.Errorf("there are %d", page.Items[0].WaiterCount)
		}
		return err
	})
}

// queueUp starts waiters one after another. The channel gets their leases, whose owners are their numbers.
func queueUp(t *testing.T, c *client.Client, waiters int, clientOf func(int) *client.Client) <-chan *client.Lease {
	granted := make(chan *client.Lease, waiters)
	var group sync.WaitGroup
	t.Cleanup(group.Wait)
	for i := range waiters {
		through := clientOf(i)
		group.Go(func() {
			lease, err := client.Lock(t.Context(), through, "nightly", time.Hour, client.WithOwnerName(fmt.Sprint(i)))
			if err != nil && t.Context().Err() == nil {
				t.Error(err)
			}
			granted <- lease
		})
		awaitWaiters(t, c, i+1)
	}
	return granted
}

func appliedIndex(t *testing.T, n *node.Node) uint64 {
	status, err := n.NodeStatus(t.Context())
	check(t, err)
	return status.AppliedIndex
}

// Covers G26.
func TestLock_HandsOverInOrderAndInOneEntry(t *testing.T) {
	t.Parallel()
	nodes := nodetest.StartWithFixedLeader(t, 3, nil)
	c := dial(t, nodes)
	holder, err := client.Lock(t.Context(), c, "nightly", time.Hour)
	check(t, err)
	const waiters = 40
	granted := queueUp(t, c, waiters, func(int) *client.Client { return c })
	leader := nodes.Nodes[nodes.AwaitLeader()]
	before := appliedIndex(t, leader)
	for i := range waiters {
		check(t, holder.Release(t.Context()))
		holder = <-granted
		if owner := holder.Lease().Owner.OwnerID; owner != fmt.Sprint(i) {
			t.Fatalf("waiter %s got turn %d", owner, i)
		}
	}
	// A waiter that is between two calls needs a second entry, and a stalled leader writes ticks.
	if entries := appliedIndex(t, leader) - before; entries > waiters*3/2 {
		t.Errorf("%d handovers took %d entries", waiters, entries)
	}
}

func TestLock_WaitersAndObserversOutlastAFailover(t *testing.T) {
	t.Parallel()
	nodes := nodetest.Start(t, 3, nil)
	c := dial(t, nodes)
	holder, err := client.Lock(t.Context(), c, "nightly", time.Hour)
	check(t, err)
	const waiters = 5
	granted := queueUp(t, c, waiters, func(int) *client.Client { return dial(t, nodes) })
	observed := make(chan uint64, 2*waiters+2)
	go func() {
		for locks := range client.ObserveLocks(t.Context(), c, registry.LockFilter{Name: "nightly"}) {
			for _, lock := range locks {
				observed <- lock.FencingToken
			}
		}
	}()
	last := <-observed
	nodes.Stop(nodes.AwaitLeader())
	awaitWaiters(t, c, waiters)
	for range waiters {
		check(t, holder.Release(t.Context()))
		holder = <-granted
	}
	for last != holder.Fence().FencingToken {
		token := <-observed
		if token != 0 && token <= last {
			t.Fatalf("the observer went from token %d to %d", last, token)
		}
		last = max(last, token)
	}
}

func TestLock_DropsAWaiterThatHasLeft(t *testing.T) {
	t.Parallel()
	nodes := nodetest.StartWithFixedLeader(t, 3, nil)
	c := dial(t, nodes)
	withoutSessions, err := client.Dial(nodes.Addrs(), client.WithoutSessions())
	check(t, err)
	defer withoutSessions.Close()
	holder, err := client.Lock(t.Context(), c, "nightly", time.Hour)
	check(t, err)
	// Each cancellation races with the handover, whose grant the waiter must then release.
	for i := range 60 {
		ctx, cancel := context.WithCancel(t.Context())
		left := make(chan error)
		go func() {
			lease, err := client.Lock(ctx, []*client.Client{c, withoutSessions}[i%2], "nightly", time.Hour)
			if err == nil {
				err = lease.Release(t.Context())
			}
			left <- err
		}()
		awaitWaiters(t, c, 1)
		go cancel()
		check(t, holder.Release(t.Context()))
		if err := <-left; err != nil && !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		holder, err = client.Lock(t.Context(), c, "nightly", time.Hour, client.WithMaxWait(nodetest.Patience/4))
		check(t, err)
	}
}

func TestLock_WaitersLeaveCallsForTheHolder(t *testing.T) {
	t.Parallel()
	const calls = 40 // of which one host may use 20, and its waiters 10
	nodes := nodetest.StartWithFixedLeader(t, 3, func(c *node.Config) { c.ClientLimits.Calls = calls })
	c, crowd := dial(t, nodes), dial(t, nodes)
	holder, err := client.Lock(t.Context(), c, "nightly", time.Hour)
	check(t, err)
	granted := queueUp(t, c, calls*3/4, func(int) *client.Client { return crowd })
	for i := range calls * 3 / 4 {
		check(t, holder.Release(t.Context()))
		holder = <-granted
		if owner := holder.Lease().Owner.OwnerID; owner != fmt.Sprint(i) {
			t.Fatalf("waiter %s got turn %d", owner, i)
		}
	}
}

func TestLock_CreatesASlotOfTheGivenKind(t *testing.T) {
	t.Parallel()
	c := dial(t, nodetest.Start(t, 1, nil))
	lease, err := client.Lock(t.Context(), c, "gpus", time.Hour, client.WithSlots(2), client.WithKind("training"))
	check(t, err)
	slot, err := c.GetProcess(t.Context(), lease.Lease().ProcessID)
	check(t, err)
	if slot.Identity.Kind != "training" {
		t.Errorf("the slot has the kind %q", slot.Identity.Kind)
	}
}

// A waiter's calls wake the proposer more often than its timer for the expiry fires.
func TestLock_ExpiresWhileWaitersCall(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	c := dial(t, nodetest.Start(t, 1, nil))
	_, err := c.AcquireLock(t.Context(), registry.LockRequest{Name: "nightly", Owner: client.LocalOwner("gone"), TTLMs: 6000, Register: true})
	check(t, err)
	request := registry.LockRequest{Name: "nightly", Owner: client.LocalOwner("next"), TTLMs: 30_000, WaitMs: 5, KeepPlace: true}
	nodetest.Eventually(t, "the lease expires", func() error {
		outcome, err := c.AcquireLock(t.Context(), request)
		if err == nil && outcome.Acquired == nil {
			err = errors.New("it is held")
		}
		return err
	})
}

// An entry begins with turns only up to a part of its size, and a large write must still get an entry.
func TestLock_ManyNewNamesBesideLargeWrites(t *testing.T) {
	t.Parallel()
	_, c := clusterOf(t)
	ctx, stop := context.WithCancel(t.Context())
	var group sync.WaitGroup
	defer group.Wait()
	defer stop()
	locked := make(chan struct{}, 1)
	for worker := range 300 {
		group.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				lease, err := client.Lock(ctx, c, fmt.Sprint("orders/", worker, "-", i), time.Hour, client.WithTemporary())
				if err != nil {
					return
				}
				_ = lease.Release(ctx)
				select {
				case locked <- struct{}{}:
				default:
				}
			}
		})
	}
	large := registry.ProcessEventAppendRequest{EventType: "note", Payload: registry.JSON(`"` + strings.Repeat("x", 600<<10) + `"`)}
	for range 3 {
		<-locked
		_, err := c.AppendEvent(t.Context(), "p", large, nil)
		check(t, err)
	}
}
