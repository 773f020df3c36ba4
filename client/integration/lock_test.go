package integration_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

// observedReads reports each successful read of a lease, if the test is waiting for one.
type observedReads struct {
	*client.Client
	read chan struct{}
}

func (o observedReads) GetProcessLease(ctx context.Context, id string) (*registry.ProcessLease, error) {
	lease, err := o.Client.GetProcessLease(ctx, id)
	if err == nil {
		select {
		case o.read <- struct{}{}:
		default:
		}
	}
	return lease, err
}

func TestLock_WaitsAcrossAFailover(t *testing.T) {
	t.Parallel()
	nodes, c := clusterOf(t)
	holder, err := client.Lock(t.Context(), c, "nightly", time.Hour)
	check(t, err)
	// Without the client's own retries, Lock sees every error.
	impatient, err := client.Dial(nodes.Addrs(), client.WithRetryTimeout(0))
	check(t, err)
	defer impatient.Close()
	waiter := observedReads{impatient, make(chan struct{})}
	locked := make(chan error, 1)
	go func() {
		lease, err := client.Lock(t.Context(), waiter, "nightly", time.Hour)
		if err == nil {
			lease.Close()
		}
		locked <- err
	}()
	awaitRead := func() {
		select {
		case <-waiter.read:
		case err := <-locked:
			t.Fatalf("Lock returned %v while the lock was held", err)
		}
	}
	awaitRead()
	nodes.Stop(nodes.AwaitLeader())
	awaitRead()
	check(t, holder.Release(t.Context()))
	check(t, <-locked)
}

// BenchmarkLockHandover measures the time from the call of Release until a waiter has the lock.
func BenchmarkLockHandover(b *testing.B) {
	c := dial(b, nodetest.Start(b, 3, nil))
	for _, waiters := range []int{2, 100} {
		b.Run(fmt.Sprintf("waiters=%d", waiters), func(b *testing.B) {
			var group sync.WaitGroup
			defer group.Wait()
			ctx, cancel := context.WithCancel(b.Context())
			defer cancel()
			granted := make(chan *client.Lease, 1)
			wait := func() {
				if lease, err := client.Lock(ctx, c, b.Name(), time.Minute); err == nil {
					granted <- lease
				}
			}
			for range waiters {
				group.Go(wait)
			}
			holder := <-granted
			var times []time.Duration
			for b.Loop() {
				group.Go(wait)
				time.Sleep(500*time.Millisecond + rand.N(250*time.Millisecond)) // until all waiters poll at their slowest
				began := time.Now()
				check(b, holder.Release(ctx))
				holder = <-granted
				times = append(times, time.Since(began))
			}
			cancel()
			check(b, holder.Release(ctx))
			slices.Sort(times)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(times[len(times)/2].Seconds()*1000, "median-ms")
			b.ReportMetric(slices.Max(times).Seconds()*1000, "max-ms")
		})
	}
}
