package guides_test

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestLocks_SerialKeyAndFence(t *testing.T) {
	var writing atomic.Int32
	write := func(_ context.Context, _ string, token uint64) (bool, error) {
		if writing.Add(1) > 1 || token == 0 {
			return false, work.Fail("unprotected", nil)
		}
		time.Sleep(time.Second)
		writing.Add(-1)
		return true, nil
	}
	worktest.Run(t, func(w *work.Worker) {
		work.HandleWith(w, "rebuild", func(ctx context.Context, run *work.Run, _ string) (bool, error) {
			return work.Do(ctx, run, "write", func(ctx context.Context) (bool, error) {
				return write(ctx, run.ID(), run.Lease().Fence().FencingToken)
			})
		}, work.HandlerVersion(1))
	}, func(t *testing.T, c work.Registry) {
		ctx, index := t.Context(), "products"
		var jobs []work.Job
		for range 2 {
			job, err := work.Submit(ctx, c, "rebuild", index, work.Serial("index/"+index))
			jobs = append(jobs, must(job, err))
		}
		for _, job := range jobs {
			if _, err := work.Await[bool](ctx, c, job.ID); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestLocks_Lock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), memory.New()
		var running atomic.Int32
		backUp := func(ctx context.Context) error {
			defer running.Add(-1)
			if running.Add(1) > 1 {
				return errors.New("two backups overlap")
			}
			time.Sleep(time.Second)
			return ctx.Err()
		}
		backUpAlone := func() error {
			// region lock
			lease, err := client.Lock(ctx, c, "locks/nightly", 30*time.Second)
			if err != nil {
				return err
			}
			defer lease.Release(ctx)
			return backUp(lease.Context())
			// endregion
		}
		var callers sync.WaitGroup
		for range 3 {
			callers.Go(func() {
				if err := backUpAlone(); err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
	})
}

func backUpOrSkip(ctx context.Context, c registry.Registry, backUp func(context.Context) error) error {
	// region limit-wait
	lease, err := client.Lock(ctx, c, "locks/nightly", 30*time.Second, client.WithMaxWait(5*time.Second))
	if errors.As(err, new(*client.BusyError)) {
		return nil // another machine is still backing up
	}
	// endregion
	if err != nil {
		return err
	}
	defer lease.Release(ctx)
	return backUp(lease.Context())
}

func TestLocks_LimitOnlyTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), memory.New()
		backups := 0
		slowBackUp := func(ctx context.Context) error {
			backups++
			time.Sleep(time.Minute)
			return ctx.Err()
		}
		rival := must(client.Lock(ctx, c, "locks/nightly", time.Minute))
		began := time.Now()
		check(t, backUpOrSkip(ctx, c, slowBackUp))
		if waited := time.Since(began); backups != 0 || waited.Round(time.Second) != 5*time.Second {
			t.Errorf("%d backups ran after waiting %v for a held lock", backups, waited)
		}
		check(t, rival.Release(ctx))
		check(t, backUpOrSkip(ctx, c, slowBackUp))
		if backups != 1 {
			t.Errorf("%d backups ran under the free lock", backups)
		}
	})
}

func TestLocks_Temporary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c, orderID := t.Context(), memory.New(), "42"
		// region temporary
		lease, err := client.Lock(ctx, c, "locks/orders/"+orderID, 30*time.Second)
		// endregion
		check(t, err)
		check(t, lease.Release(ctx))
		// Lease time advances by at most two seconds between two calls.
		for range 10 {
			must(c.GetProcess(ctx, "locks/orders/42"))
			time.Sleep(time.Second)
		}
		if _, err := c.GetProcess(ctx, "locks/orders/42"); !errors.Is(err, registry.ErrNotFound) {
			t.Errorf("reading a lock that has been free for 10 s returned %v", err)
		}
	})
}

func campaign(ctx context.Context, c registry.Registry, myAddress string, lead func(context.Context)) error {
	// region election
	for {
		lease, err := client.Lock(ctx, c, "locks/leader", 15*time.Second, client.WithOwnerName(myAddress))
		if err != nil {
			return err
		}
		lead(lease.Context()) // must return when the context is canceled
		lease.Release(ctx)
	}
	// endregion
}

func followLeader(ctx context.Context, c registry.Locks, setLeader func(string)) error {
	// region observer
	for changed, err := range client.ObserveLocks(ctx, c, registry.LockFilter{Name: "locks/leader"}) {
		if err != nil {
			return err
		}
		for _, lock := range changed {
			setLeader(lock.Holder) // an address, or "" while there is no leader
		}
	}
	// endregion
	return nil
}

func TestLocks_LeaderElection(t *testing.T) {
	type candidate struct {
		address string
		stop    context.CancelFunc
	}
	synctest.Test(t, func(t *testing.T) {
		c := memory.New()
		elected, stopped := make(chan candidate, 2), make(chan error, 2)
		for _, address := range []string{"10.0.0.1:8080", "10.0.0.2:8080"} {
			go func() {
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				stopped <- campaign(ctx, c, address, func(leading context.Context) {
					elected <- candidate{address, stop}
					<-leading.Done()
				})
			}()
		}
		var observed atomic.Value
		go followLeader(t.Context(), c, func(address string) { observed.Store(address) })
		for range 2 {
			time.Sleep(time.Minute)
			if len(elected) != 1 {
				t.Fatalf("%d candidates lead", len(elected))
			}
			leader := <-elected
			if got := observed.Load(); got != leader.address {
				t.Errorf("%s leads, but the observer has seen %q", leader.address, got)
			}
			leader.stop()
			if err := <-stopped; !errors.Is(err, context.Canceled) {
				t.Errorf("the stopped candidate returned %v", err)
			}
		}
		synctest.Wait()
		if got := observed.Load(); got != "" {
			t.Errorf("no candidate is left, but the observer has seen %q", got)
		}
	})
}

func join(ctx context.Context, c registry.Registry, myID, myAddress string) (*client.Lease, error) {
	// region join
	lease, err := client.Lock(ctx, c, "locks/members/"+myID, 15*time.Second, client.WithOwnerName(myAddress))
	// endregion
	return lease, err
}

func followMembers(ctx context.Context, c registry.Locks, rebalance func(map[string]string)) error {
	// region members
	addresses := make(map[string]string)
	for changed, err := range client.ObserveLocks(ctx, c, registry.LockFilter{Prefix: "locks/members/"}) {
		if err != nil {
			return err
		}
		for _, lock := range changed {
			if lock.Holder == "" {
				delete(addresses, lock.Name)
			} else {
				addresses[lock.Name] = lock.Holder
			}
		}
		rebalance(addresses)
	}
	// endregion
	return nil
}

func TestLocks_Membership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), memory.New()
		views := make(chan map[string]string)
		expect := func(want map[string]string) {
			t.Helper()
			if got := <-views; !maps.Equal(got, want) {
				t.Errorf("the members are %v, want %v", got, want)
			}
		}
		a := must(join(ctx, c, "a", "10.0.0.1:8080"))
		go followMembers(ctx, c, func(addresses map[string]string) { views <- maps.Clone(addresses) })
		expect(map[string]string{"locks/members/a": "10.0.0.1:8080"})
		b := must(join(ctx, c, "b", "10.0.0.2:8080"))
		expect(map[string]string{"locks/members/a": "10.0.0.1:8080", "locks/members/b": "10.0.0.2:8080"})
		a.Close() // like a crash, this lets the lease expire
		expect(map[string]string{"locks/members/b": "10.0.0.2:8080"})
		check(t, b.Release(ctx))
		expect(nil)
	})
}

func trainOnAFreeGPU(ctx context.Context, c registry.Registry, train func(context.Context, int) error) error {
	// region semaphore
	lease, err := client.Lock(ctx, c, "locks/gpus", 30*time.Second, client.WithSlots(4))
	if err != nil {
		return err
	}
	defer lease.Release(ctx)
	return train(lease.Context(), lease.Slot()) // 0 to 3
	// endregion
}

func TestLocks_Semaphore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memory.New()
		var gpus [4]atomic.Bool
		train := func(ctx context.Context, gpu int) error {
			if gpus[gpu].Swap(true) {
				return errors.New("two holders share a GPU")
			}
			defer gpus[gpu].Store(false)
			time.Sleep(time.Minute)
			return ctx.Err()
		}
		began := time.Now()
		var callers sync.WaitGroup
		for range 8 {
			callers.Go(func() {
				if err := trainOnAFreeGPU(t.Context(), c, train); err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
		if took := time.Since(began); took.Round(time.Minute) != 2*time.Minute {
			t.Errorf("eight runs of a minute took %v on four GPUs", took)
		}
	})
}
