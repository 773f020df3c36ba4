package worktest_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

const lockTTL = 30 * time.Second

func lock(t *testing.T, r work.Registry, opts ...client.LeaseOption) *client.Lease {
	t.Helper()
	lease, err := client.Lock(t.Context(), r, "lock", lockTTL, opts...)
	noError(t, err)
	return lease
}

func waitersOf(t *testing.T, r work.Registry) (count int) {
	t.Helper()
	page, err := r.(registry.Locks).ListLocks(t.Context(), registry.LockFilter{}, registry.PageRequest{})
	noError(t, err)
	for _, status := range page.Items {
		count += int(status.WaiterCount)
	}
	return count
}

func handleSleep(w *work.Worker) {
	work.HandleWorkflow(w, "sleep", func(ctx context.Context, run *work.Run, _ any) (any, error) {
		return work.Timer(ctx, run, "nap", 2*lockTTL).Await(ctx)
	})
}

func TestRun_WaitersKeepTheirOrderWhileTimePasses(t *testing.T) {
	worktest.Run(t, handleSleep, func(t *testing.T, r work.Registry) {
		held := lock(t, r, client.WithTemporary())
		var order []int
		var waiting sync.WaitGroup
		for i := range 5 {
			waiting.Go(func() {
				lease := lock(t, r, client.WithTemporary())
				order = append(order, i)
				noError(t, lease.Release(t.Context()))
			})
			synctest.Wait()
		}
		job, err := work.Submit(t.Context(), r, "sleep", nil)
		noError(t, err)
		_, err = work.Await[any](t.Context(), r, job.ID)
		noError(t, errors.Join(err, held.Err()))
		if count := waitersOf(t, r); count != 5 {
			t.Errorf("%d waiters", count)
		}
		noError(t, held.Release(t.Context()))
		waiting.Wait()
		if !slices.Equal(order, []int{0, 1, 2, 3, 4}) {
			t.Errorf("the order is %v", order)
		}
		time.Sleep(lockTTL)
		if _, err := r.GetProcess(t.Context(), "lock"); !errors.Is(err, registry.ErrNotFound) {
			t.Errorf("the temporary lock was not deleted: %v", err)
		}
	})
}

func TestRun_SlotsAdmitThatManyHolders(t *testing.T) {
	worktest.Run(t, handleSleep, func(t *testing.T, r work.Registry) {
		slots := client.WithSlots(2)
		first, second := lock(t, r, slots), lock(t, r, slots)
		_, err := client.Lock(t.Context(), r, "lock", lockTTL, slots, client.WithMaxWait(time.Second))
		if _, busy := errors.AsType[*client.BusyError](err); !busy || first.Slot() == second.Slot() {
			t.Errorf("the slots are %d and %d, and a third call got %v", first.Slot(), second.Slot(), err)
		}
		noError(t, errors.Join(first.Release(t.Context()), second.Release(t.Context())))
	})
}

// An idle worker lets the clock jump, which must stop with the grant, or the lease would not age.
func TestRun_ALockThatIsNotRenewedExpires(t *testing.T) {
	worktest.Run(t, handleSleep, func(t *testing.T, r work.Registry) {
		time.Sleep(time.Hour)
		lock(t, r).Close()
		time.Sleep(lockTTL + 2*time.Second)
		noError(t, lock(t, r, client.WithMaxWait(0)).Release(t.Context()))
	})
}

func TestRunWithKills_AKilledHoldersLockExpires(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		start(func(w *work.Worker, r work.Registry) {
			work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (int, error) {
				lease, err := client.Lock(ctx, r, "lock", 2*lockTTL, client.WithSlots(1), client.WithTemporary())
				if err != nil {
					return 0, err
				}
				defer lease.Release(ctx)
				return work.Do(ctx, run, "step", func(context.Context) (int, error) { return 1, nil })
			})
		})
		job, err := work.Submit(t.Context(), r, "job", nil)
		noError(t, err)
		_, err = work.Await[int](t.Context(), r, job.ID)
		noError(t, err)
	})
}

func TestRunWithKills_AKilledWorkerGetsNoLock(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		held := lock(t, r)
		var views []work.Registry
		var starting sync.Mutex
		firstWait := make(chan error, 1)
		start(func(w *work.Worker, r work.Registry) {
			work.Handle(w, "job", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
			starting.Lock()
			defer starting.Unlock()
			views = append(views, r)
		})
		first := views[0]
		go func() {
			lease, err := client.Lock(t.Context(), first, "lock", lockTTL)
			if err == nil {
				err = lease.Release(t.Context())
			}
			firstWait <- err
		}()
		time.Sleep(time.Second)
		job, err := work.Submit(t.Context(), r, "job", nil)
		noError(t, err)
		_, err = work.Await[any](t.Context(), r, job.ID)
		noError(t, err)
		time.Sleep(time.Second)
		noError(t, held.Release(t.Context()))

		err = <-firstWait
		starting.Lock()
		defer starting.Unlock()
		if killed := len(views) > 1; killed != (err != nil) {
			t.Errorf("killed is %v, and the wait has returned %v", killed, err)
		}
		if len(views) > 1 {
			if _, err := client.Lock(t.Context(), first, "lock", lockTTL); err == nil {
				t.Error("the killed worker has got a free lock")
			}
		}
		noError(t, lock(t, r, client.WithMaxWait(lockTTL/2)).Release(t.Context()))
	})
}
