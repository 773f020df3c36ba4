// These tests measure simulated time, which the race detector disables.

//go:build !race

package client

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// lockCluster serves locks from memory, at two of its three addresses. Its clock is stopped, so
// only a release frees a lock.
type lockCluster struct {
	*memory.Registry
	t        *testing.T
	addrs    []string
	noQuorum atomic.Bool
	// failsAfterGrant loses the quorum between a grant and its response.
	failsAfterGrant atomic.Bool
	releases        atomic.Int64
}

func withLockCluster(t *testing.T, name string, test func(*testing.T, *lockCluster)) {
	sockettest.RunSimulated(t, name, func(t *testing.T) {
		l := &lockCluster{Registry: memory.New(memory.WithClock(func() uint64 { return 1 })), t: t}
		l.addrs = []string{newFakeNode(t, l.respond).addr, closedPort(t), newFakeNode(t, l.respond).addr}
		test(t, l)
	})
}

func (l *lockCluster) respond(ctx context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
	response, err := l.apply(ctx, request)
	return response, registry.AnswerInfo{}, err
}

func (l *lockCluster) apply(ctx context.Context, request proto.Message) (proto.Message, error) {
	switch request.(type) {
	case *pb.DurabilityTierRequest:
		return responseTo(request), nil
	case *pb.CompleteProcessLeaseRequest:
		l.releases.Add(1)
	}
	if l.noQuorum.Load() {
		return nil, failure(registry.CodeNoLeader)
	}
	switch request := request.(type) {
	case *pb.GetProcessLeaseRequest:
		lease, err := l.GetProcessLease(ctx, request.GetProcessId())
		return wire.GetProcessLeaseResponse(lease), err
	case *pb.ClaimProcessLeaseRequest:
		id, owner, ttlMs, _ := wire.ClaimProcessLeaseArguments(request)
		outcome, err := l.ClaimProcessLease(ctx, id, owner, ttlMs)
		return wire.ClaimProcessLeaseResponse(outcome), err
	case *pb.AcquireLockRequest:
		call, _ := wire.AcquireLockArguments(request)
		outcome, err := l.AcquireLock(ctx, call)
		if outcome.Acquired != nil && l.failsAfterGrant.Swap(false) {
			l.noQuorum.Store(true)
			err = lostMessage()
		}
		return wire.AcquireLockResponse(outcome), err
	case *pb.RenewProcessLeaseRequest:
		return &pb.RenewProcessLeaseResponse{Lease: request.GetLease()}, nil
	case *pb.CompleteProcessLeaseRequest:
		completion, _ := wire.CompleteProcessLeaseArguments(request)
		return &pb.CompleteProcessLeaseResponse{}, l.CompleteProcessLease(ctx, completion)
	}
	return nil, failure(registry.CodeUnsupported)
}

func (l *lockCluster) dial() *Client {
	return mustDial(l.t, l.addrs, WithRetryTimeout(DefaultRetryTimeout), WithAttemptTimeout(DefaultAttemptTimeout), WithLogger(nil))
}

func (l *lockCluster) isHeld(name string) bool {
	held, err := l.GetProcessLease(l.t.Context(), name)
	mustSucceed(l.t, err)
	return held != nil
}

func TestLock_HasAHolderSoonAfterAnOutage(t *testing.T) {
	// The shorter outages end while Release is still trying.
	for outage := ttl; outage < 2*ttl; outage += 2300 * time.Millisecond {
		for _, waiter := range []string{"same client", "other client"} {
			withLockCluster(t, fmt.Sprint(outage, " ", waiter), func(t *testing.T, l *lockCluster) {
				c := l.dial()
				lease := mustLock(t, c)
				l.noQuorum.Store(true)
				began := time.Now()
				time.AfterFunc(outage, func() { l.noQuorum.Store(false) })
				resign := func() {
					<-lease.Lost()
					_ = lease.Release(t.Context())
				}
				if waiter == "same client" {
					resign()
					mustLock(t, c)
				} else {
					go resign()
					mustLock(t, l.dial())
				}
				if stall := time.Since(began) - outage; stall > time.Second {
					t.Errorf("the lock had no holder for %v after the outage", stall)
				}
			})
		}
	}
}

func TestLock_ReleasesInTheBackground(t *testing.T) {
	withLockCluster(t, "only after Release, which fails in time", func(t *testing.T, l *lockCluster) {
		c := l.dial()
		lease := mustLock(t, c)
		l.noQuorum.Store(true)
		time.Sleep(2 * ttl)
		lease.Close()
		time.Sleep(ttl)
		if sent := l.releases.Load(); sent > 0 {
			t.Errorf("%d releases came before Release", sent)
		}
		for range 3 {
			began := time.Now()
			mustBe(t, lease.Release(t.Context()), registry.CodeNoLeader)
			if took := time.Since(began); (took - DefaultRetryTimeout).Abs() > time.Second {
				t.Errorf("Release took %v", took)
			}
		}
		synctest.Wait()
		l.noQuorum.Store(false)
		l.releases.Store(0)
		time.Sleep(time.Second)
		if sent := l.releases.Load(); l.isHeld("nightly") || sent != 1 {
			t.Errorf("the release is still pending, or was sent %d times", sent)
		}
	})
	withLockCluster(t, "after a claim with an unknown outcome", func(t *testing.T, l *lockCluster) {
		l.failsAfterGrant.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), ttl)
		defer cancel()
		if _, err := Lock(ctx, l.dial(), "nightly", ttl); err == nil || !l.isHeld("nightly") {
			t.Fatalf("no grant was lost: %v", err)
		}
		l.noQuorum.Store(false)
		time.Sleep(time.Second)
		if l.isHeld("nightly") {
			t.Error("the lost grant was not released")
		}
	})
	withLockCluster(t, "not for Claim", func(t *testing.T, l *lockCluster) {
		c := l.dial()
		mustSucceed(t, mustLock(t, c).Release(t.Context()))
		lease, err := c.Claim(t.Context(), "nightly", LocalOwner("me"), ttl)
		mustSucceed(t, err)
		l.noQuorum.Store(true)
		mustBe(t, lease.Release(t.Context()), registry.CodeNoLeader)
		l.noQuorum.Store(false)
		time.Sleep(2 * ttl)
		if !l.isHeld("nightly") {
			t.Error("the lease was released")
		}
	})
	withLockCluster(t, "one at a time, and drops none", func(t *testing.T, l *lockCluster) {
		c := mustDial(t, l.addrs[:1], WithRetryTimeout(0))
		var leases []*Lease
		for i := range 1100 {
			lease, err := Lock(t.Context(), c, fmt.Sprint("lock-", i), time.Hour)
			mustSucceed(t, err)
			leases = append(leases, lease)
		}
		l.noQuorum.Store(true)
		for _, lease := range leases {
			mustBe(t, lease.Release(t.Context()), registry.CodeNoLeader)
		}
		l.releases.Store(0)
		time.Sleep(time.Second)
		if sent := l.releases.Load(); sent > 20 {
			t.Errorf("%d releases were sent in a second", sent)
		}
		l.noQuorum.Store(false)
		time.Sleep(time.Minute)
		for _, lease := range leases {
			if name := lease.Lease().ProcessID; l.isHeld(name) {
				t.Fatalf("%s is still held", name)
			}
		}
	})
	withLockCluster(t, "until the client is closed", func(t *testing.T, l *lockCluster) {
		c := mustDial(t, l.addrs[:1], WithRetryTimeout(0))
		leases := []*Lease{mustLock(t, c, WithSlots(2)), mustLock(t, c, WithSlots(2))}
		l.noQuorum.Store(true)
		for _, lease := range leases {
			mustBe(t, lease.Release(t.Context()), registry.CodeNoLeader)
		}
		// Simulated time fails the test if a goroutine outlives the client.
		mustSucceed(t, c.Close())
	})
}
