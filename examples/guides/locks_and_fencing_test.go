package guides_test

import (
	"context"
	"errors"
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

func backUpOrGiveUp(ctx context.Context, c registry.Registry, backUp func(context.Context) error) error {
	// region limit-wait
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	giveUp := time.AfterFunc(5*time.Second, cancel)
	lease, err := client.Lock(ctx, c, "locks/nightly", 30*time.Second)
	giveUp.Stop()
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
		slowBackUp := func(ctx context.Context) error {
			time.Sleep(time.Minute)
			return ctx.Err()
		}
		rival := must(client.Lock(ctx, c, "locks/nightly", time.Minute))
		if err := backUpOrGiveUp(ctx, c, slowBackUp); !errors.Is(err, context.Canceled) {
			t.Errorf("waiting for a held lock returned %v", err)
		}
		check(t, rival.Release(ctx))
		check(t, backUpOrGiveUp(ctx, c, slowBackUp))
	})
}

func campaign(ctx context.Context, c registry.Registry, lead func(context.Context)) error {
	// region election
	for {
		lease, err := client.Lock(ctx, c, "locks/leader", 15*time.Second)
		if err != nil {
			return err
		}
		lead(lease.Context()) // must return when the context is canceled
		lease.Release(ctx)
	}
	// endregion
}

func TestLocks_LeaderElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memory.New()
		elected, stopped := make(chan context.CancelFunc, 2), make(chan error, 2)
		for range 2 {
			go func() {
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				stopped <- campaign(ctx, c, func(leading context.Context) {
					elected <- stop
					<-leading.Done()
				})
			}()
		}
		for range 2 {
			time.Sleep(time.Minute)
			if len(elected) != 1 {
				t.Fatalf("%d candidates lead", len(elected))
			}
			stopLeader := <-elected
			stopLeader()
			if err := <-stopped; !errors.Is(err, context.Canceled) {
				t.Errorf("the stopped candidate returned %v", err)
			}
		}
	})
}
