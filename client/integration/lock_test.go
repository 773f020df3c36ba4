package integration_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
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
