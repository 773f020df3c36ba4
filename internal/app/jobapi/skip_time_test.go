package jobapi_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestSkipTime_KeepsTheHoldersAndWaitersOfLocks(t *testing.T) {
	a := start(t, 1, func(c *node.Config) { c.TimeSkipping = true })
	lock := func() (*client.Lease, error) {
		return client.Lock(t.Context(), a.registry, "lock", time.Minute, client.WithSlots(1), client.WithTemporary())
	}
	list := func() []registry.LockStatus {
		page, err := a.registry.ListLocks(t.Context(), registry.LockFilter{}, registry.PageRequest{})
		check(t, err)
		return page.Items
	}
	held, err := lock()
	check(t, err)
	const waiters, dayMs = 3, 86_400_000
	order, errs := make(chan int, waiters), make(chan error, waiters)
	for i := range waiters {
		go func() {
			lease, err := lock()
			order <- i
			if err == nil {
				err = lease.Release(t.Context())
			}
			errs <- err
		}()
		nodetest.Eventually(t, "the waiter has its place", func() error {
			if locks := list(); len(locks) != 1 || int(locks[0].WaiterCount) != i+1 {
				return fmt.Errorf("the locks are %+v", locks)
			}
			return nil
		})
		a.call("SkipTime", `{"total_ms": %d, "wait_ms": 30000}`, (i+1)*dayMs).has(`{"done": true}`)
	}
	_, err = a.registry.RenewProcessLease(t.Context(), held.Lease(), 60_000)
	check(t, errors.Join(err, held.Release(t.Context())))
	for want := range waiters {
		if got := <-order; got != want {
			t.Errorf("turn %d went to waiter %d", want, got)
		}
		check(t, <-errs)
	}
	a.call("SkipTime", `{"total_ms": %d, "wait_ms": 30000}`, (waiters+1)*dayMs).has(`{"done": true}`)
	nodetest.Eventually(t, "the temporary lock is deleted", func() error {
		if locks := list(); len(locks) > 0 {
			return fmt.Errorf("the locks are %+v", locks)
		}
		return nil
	})
}
