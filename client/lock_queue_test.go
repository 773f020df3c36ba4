package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// inQueue runs a test on the in-memory registry itself, which has a queue, in simulated time.
func inQueue(t *testing.T, name string, test func(*testing.T, *memory.Registry)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, memory.New()) })
	})
}

// joinQueue returns once a waiter is in the queue. The channel gets its lease, or nil if its wait fails.
func joinQueue(ctx context.Context, t *testing.T, r registry.Registry, opts ...LeaseOption) <-chan *Lease {
	granted := make(chan *Lease, 1)
	go func() {
		lease, err := Lock(ctx, r, "nightly", ttl, opts...)
		if err == nil {
			t.Cleanup(lease.Close)
		}
		granted <- lease
	}()
	synctest.Wait()
	return granted
}

// takeTurns keeps the queue busy until the test ends.
func takeTurns(t *testing.T, r registry.Registry, callers int) {
	var group sync.WaitGroup
	t.Cleanup(group.Wait)
	for range callers {
		group.Go(func() {
			for {
				lease, err := Lock(t.Context(), r, "nightly", ttl)
				if err != nil {
					return
				}
				time.Sleep(10 * time.Millisecond)
				_ = lease.Release(t.Context())
			}
		})
	}
	synctest.Wait()
}

func took(t *testing.T, began time.Time, least, most time.Duration) {
	t.Helper()
	if took := time.Since(began); took < least || took > most {
		t.Errorf("it took %v, want %v to %v", took, least, most)
	}
}

// Covers G26.
func TestLock_Queue(t *testing.T) {
	inQueue(t, "grants in the order of arrival, at once, and without a write by the waiters", func(t *testing.T, r *memory.Registry) {
		holder := mustLock(t, r)
		var waiters []<-chan *Lease
		for range 20 {
			waiters = append(waiters, joinQueue(t.Context(), t, r))
			time.Sleep(700 * time.Millisecond) // so that their calls end at different times
		}
		began := time.Now()
		for i, waiter := range waiters {
			mustSucceed(t, holder.Release(t.Context()))
			holder = <-waiter
			if token := holder.Fence().FencingToken; token != uint64(i+2) {
				t.Fatalf("waiter %d got the token %d", i, token)
			}
		}
		took(t, began, 0, 0)
	})
	inQueue(t, "hands over at an expiry", func(t *testing.T, r *memory.Registry) {
		mustLock(t, r).Close()
		began := time.Now()
		mustLock(t, r)
		took(t, began, ttl, ttl+100*time.Millisecond)
	})
	inQueue(t, "skips a canceled waiter at once", func(t *testing.T, r *memory.Registry) {
		holder := mustLock(t, r)
		canceled, cancel := context.WithCancel(t.Context())
		expired, stop := context.WithTimeout(t.Context(), 3*time.Second)
		defer stop()
		gone := []<-chan *Lease{joinQueue(canceled, t, r), joinQueue(expired, t, r), joinQueue(t.Context(), t, r, WithMaxWait(3*time.Second))}
		last := joinQueue(t.Context(), t, r)
		time.Sleep(3 * time.Second)
		cancel()
		for i, waiter := range gone {
			if <-waiter != nil {
				t.Errorf("waiter %d got the lock", i)
			}
		}
		began := time.Now()
		mustSucceed(t, holder.Release(t.Context()))
		<-last
		took(t, began, 0, 0)
	})
	inQueue(t, "keeps the lock for a waiter that has frozen, but only for a second", func(t *testing.T, r *memory.Registry) {
		holder := mustLock(t, r)
		for range 50 {
			go r.AcquireLock(t.Context(), registry.LockRequest{Name: "nightly", Owner: LocalOwner("frozen"), TTLMs: 30_000, WaitMs: 2000, KeepPlace: true})
		}
		time.Sleep(150 * time.Millisecond)
		began := time.Now()
		mustSucceed(t, holder.Release(t.Context()))
		_, err := Lock(t.Context(), r, "nightly", ttl, WithMaxWait(0))
		if busy, ok := errors.AsType[*BusyError](err); !ok || !strings.Contains(busy.Error(), "other waiters are ahead") {
			t.Errorf("trying once returned %v", err)
		}
		mustLock(t, r)
		took(t, began, 900*time.Millisecond, time.Second)
	})
	inQueue(t, "fails all waiters when the lock finishes", func(t *testing.T, r *memory.Registry) {
		holder := mustLock(t, r)
		waiters := []<-chan *Lease{joinQueue(t.Context(), t, r), joinQueue(t.Context(), t, r)}
		time.Sleep(time.Second)
		began := time.Now()
		_, err := r.CompleteProcess(t.Context(), "nightly", aSuccess, holder.Fence())
		mustSucceed(t, err)
		if <-waiters[0] != nil || <-waiters[1] != nil {
			t.Error("a waiter got the lock")
		}
		took(t, began, 0, 0)
	})
	inQueue(t, "lets two waiters with one incarnation wait together", func(t *testing.T, r *memory.Registry) {
		holder := mustLock(t, r)
		request := registry.LockRequest{Name: "nightly", Owner: LocalOwner("twin"), TTLMs: 30_000, WaitMs: 2000}
		outcomes := make(chan registry.LockOutcome)
		for range 2 {
			go func() {
				outcome, _ := r.AcquireLock(t.Context(), request)
				outcomes <- outcome
			}()
		}
		time.Sleep(time.Second)
		mustSucceed(t, holder.Release(t.Context()))
		for range 2 {
			if outcome := <-outcomes; outcome.Acquired == nil || outcome.Acquired.FencingToken != 2 {
				t.Errorf("got %+v", outcome)
			}
		}
	})
}

func TestLock_LeavesTheClockAloneAfterAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Uint64
		r := memory.New(memory.WithClock(func() uint64 { return reads.Add(1) }))
		holder := mustLock(t, r)
		<-joinQueue(t.Context(), t, r, WithMaxWait(120*time.Millisecond))
		mustSucceed(t, holder.Release(t.Context()))
		before := reads.Load()
		time.Sleep(time.Second)
		if late := reads.Load() - before; late > 0 {
			t.Errorf("the clock was read %d times after the last call", late)
		}
	})
}

func TestLock_LeavesGapsForClientsThatPoll(t *testing.T) {
	for _, callers := range []int{2, 8} {
		inQueue(t, fmt.Sprint("for a wrapper behind ", callers), func(t *testing.T, r *memory.Registry) {
			takeTurns(t, r, callers)
			began := time.Now()
			mustSucceed(t, mustLock(t, struct{ *memory.Registry }{r}).Release(t.Context()))
			took(t, began, time.Second, 6*time.Second)
			began = time.Now()
			mustSucceed(t, mustLock(t, struct{ *memory.Registry }{r}).Release(t.Context()))
			took(t, began, time.Second, 2*time.Second)
		})
	}
	tries := map[string]func(context.Context, registry.Registry) (*Lease, error){
		"a claim": func(ctx context.Context, r registry.Registry) (*Lease, error) {
			return Claim(ctx, r, "nightly", LocalOwner("me"), ttl)
		},
		"a Lock that tries once": func(ctx context.Context, r registry.Registry) (*Lease, error) {
			return Lock(ctx, r, "nightly", ttl, WithMaxWait(0))
		},
	}
	for name, try := range tries {
		inQueue(t, "for "+name+" every second", func(t *testing.T, r *memory.Registry) {
			takeTurns(t, r, 8)
			for range 10 {
				time.Sleep(time.Second + time.Millisecond)
				if lease, err := try(t.Context(), r); err == nil {
					mustSucceed(t, lease.Release(t.Context()))
					return
				}
			}
			t.Error("it never got the lock")
		})
	}
	inQueue(t, "but fails no waiter for a gap", func(t *testing.T, r *memory.Registry) {
		takeTurns(t, r, 1)
		for range 500 {
			_, err := r.GetProcessLease(t.Context(), "nightly")
			mustSucceed(t, err)
			lease := mustLock(t, r, WithMaxWait(100*time.Millisecond))
			time.Sleep(10 * time.Millisecond)
			mustSucceed(t, lease.Release(t.Context()))
			synctest.Wait()
		}
	})
	inQueue(t, "but not without contention", func(t *testing.T, r *memory.Registry) {
		began := time.Now()
		for range 100 {
			lease := mustLock(t, r)
			joinQueue(t.Context(), t, r, WithMaxWait(0))
			time.Sleep(100 * time.Millisecond)
			mustSucceed(t, lease.Release(t.Context()))
		}
		took(t, began, 10*time.Second, 10*time.Second)
	})
	inQueue(t, "but not for those that only look", func(t *testing.T, r *memory.Registry) {
		takeTurns(t, r, 8)
		for range 200 {
			time.Sleep(101 * time.Millisecond)
			synctest.Wait()
			_, err := r.ListLocks(t.Context(), registry.LockFilter{}, registry.PageRequest{})
			mustSucceed(t, err)
			if held, err := r.GetProcessLease(registry.WithView(t.Context()), "nightly"); held == nil {
				t.Fatalf("the lock is free: %v", err)
			}
		}
	})
}

// prefixesEmbedded has AcquireLock by embedding, and does not override it.
type prefixesEmbedded struct{ *memory.Registry }

func (r *prefixesEmbedded) RegisterProcess(ctx context.Context, lock registry.ProcessRegistration) (registry.ProcessRecord, error) {
	lock.ID = "locks/" + lock.ID
	return r.Registry.RegisterProcess(ctx, lock)
}

func (r *prefixesEmbedded) ClaimProcessLease(ctx context.Context, id string, owner registry.LeaseOwnerIdentity, ttlMs uint64) (registry.ProcessLeaseClaimOutcome, error) {
	return r.Registry.ClaimProcessLease(ctx, "locks/"+id, owner, ttlMs)
}

func TestLock_Options(t *testing.T) {
	inQueue(t, "a wrapper's overrides run although it embeds a registry", func(t *testing.T, r *memory.Registry) {
		if id := mustLock(t, &prefixesEmbedded{r}).Lease().ProcessID; id != "locks/nightly" {
			t.Errorf("locked %s", id)
		}
		_, err := Lock(t.Context(), &prefixesEmbedded{r}, "order", ttl, WithTemporary())
		mustBe(t, err, registry.CodeUnsupported)
	})
	for name, wrap := range map[string]func(*memory.Registry) registry.Registry{
		"in the queue":  func(r *memory.Registry) registry.Registry { return r },
		"while polling": func(r *memory.Registry) registry.Registry { return struct{ *memory.Registry }{r} },
	} {
		inQueue(t, "a limit ends only the wait, "+name, func(t *testing.T, r *memory.Registry) {
			holder := mustLock(t, wrap(r), WithMaxWait(0), WithOwnerName("10.0.0.7:80"), WithKind("billing"))
			for _, limit := range []time.Duration{0, 50 * time.Millisecond, 5 * time.Second} {
				began := time.Now()
				_, err := Lock(t.Context(), wrap(r), "nightly", ttl, WithMaxWait(limit))
				if busy, ok := errors.AsType[*BusyError](err); !ok || busy.Holder.Owner.OwnerID != "10.0.0.7:80" {
					t.Errorf("the error is %v", err)
				}
				took(t, began, limit, limit)
			}
			mustSucceed(t, holder.Context().Err())
			if record, err := r.GetProcess(t.Context(), "nightly"); record.Identity.Kind != "billing" {
				t.Errorf("the kind is %q: %v", record.Identity.Kind, err)
			}
		})
	}
	inQueue(t, "a new lock is deleted, and its tokens still grow", func(t *testing.T, r *memory.Registry) {
		first := mustLock(t, r)
		mustSucceed(t, first.Release(t.Context()))
		var err error
		for began := time.Now(); err == nil && time.Since(began) < 12*time.Second; time.Sleep(time.Second) {
			_, err = r.GetProcess(t.Context(), "nightly")
		}
		mustBe(t, err, registry.CodeNotFound)
		if second := mustLock(t, r); second.Fence().FencingToken <= first.Fence().FencingToken {
			t.Errorf("the token went from %d to %d", first.Fence().FencingToken, second.Fence().FencingToken)
		}
	})
	inQueue(t, "a semaphore fills its slots, and has no more holders", func(t *testing.T, r *memory.Registry) {
		var inUse [3]atomic.Bool
		var group sync.WaitGroup
		began := time.Now()
		for range 12 {
			group.Go(func() {
				lease, err := Lock(t.Context(), r, "nightly", ttl, WithSlots(len(inUse)))
				if err != nil || inUse[lease.Slot()].Swap(true) {
					t.Errorf("a slot has two holders, or the error is %v", err)
					return
				}
				time.Sleep(time.Second)
				inUse[lease.Slot()].Store(false)
				_ = lease.Release(t.Context())
			})
		}
		group.Wait()
		took(t, began, 4*time.Second, 4*time.Second)
	})
	inQueue(t, "a lock is permanent on request, and through a wrapper", func(t *testing.T, r *memory.Registry) {
		isTemporary := func(name string, through registry.Registry, opts ...LeaseOption) bool {
			lease, err := Lock(t.Context(), through, name, ttl, opts...)
			mustSucceed(t, err)
			defer lease.Close()
			page, err := r.ListLocks(t.Context(), registry.LockFilter{Name: lease.Lease().ProcessID}, registry.PageRequest{})
			mustSucceed(t, err)
			return page.Items[0].Temporary
		}
		wrapper := struct{ *memory.Registry }{r}
		got := []bool{
			isTemporary("a", r), isTemporary("b", r, WithSlots(2)), isTemporary("c", r, WithTemporary()),
			isTemporary("d", r, WithPermanent()), isTemporary("e", wrapper), isTemporary("f", wrapper, WithPermanent()),
		}
		if want := []bool{true, true, true, false, false, false}; !slices.Equal(got, want) {
			t.Errorf("the locks are temporary: %v, want %v", got, want)
		}
	})
	inQueue(t, "bad values are rejected", func(t *testing.T, r *memory.Registry) {
		for _, option := range []LeaseOption{WithMaxWait(-1), WithSlots(0), WithSlots(registry.MaxLockSlots + 1), WithOwnerName("a\nb"), WithKind("\xff")} {
			_, err := Lock(t.Context(), r, "nightly", ttl, option)
			mustBe(t, err, registry.CodeInvalidArgument)
		}
		_, err := Claim(t.Context(), r, "nightly", LocalOwner("me"), ttl, WithTemporary())
		mustBe(t, err, registry.CodeInvalidArgument)
	})
}

// forgetsCursors responds as a new leader does, on request.
type forgetsCursors struct {
	*memory.Registry
	forget atomic.Bool
}

func (r *forgetsCursors) AwaitLockChanges(ctx context.Context, filter registry.LockFilter, cursor string, waitMs uint64) (registry.LockChanges, error) {
	if r.forget.Swap(false) {
		cursor = "other.1"
	}
	return r.Registry.AwaitLockChanges(ctx, filter, cursor, waitMs)
}

func TestObserveLocks(t *testing.T) {
	inQueue(t, "reports the holders, and then their changes", func(t *testing.T, r *memory.Registry) {
		lock := func(name, owner string) *Lease {
			lease, err := Lock(t.Context(), r, name, ttl, WithOwnerName(owner))
			mustSucceed(t, err)
			t.Cleanup(lease.Close)
			return lease
		}
		a, b := lock("members/a", "ann"), lock("members/b", "bob")
		observed := &forgetsCursors{Registry: r}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var c *Lease
		steps := []struct {
			want string
			then func()
		}{
			{"members/a=ann members/b=bob", func() { lock("other", "eve"); _ = a.Release(ctx) }},
			{"members/a=", b.Close},
			{"members/b=", func() { c = lock("members/c", "cat") }},
			{"members/c=cat", func() { observed.forget.Store(true); _ = c.Release(ctx); lock("members/d", "dan") }},
			{"members/c= members/d=dan", cancel},
		}
		for locks, err := range ObserveLocks(ctx, observed, registry.LockFilter{Prefix: "members/"}) {
			if err != nil {
				if len(steps) > 0 || !errors.Is(err, context.Canceled) {
					t.Errorf("%d steps before the end, the error is %v", len(steps), err)
				}
				continue
			}
			var got []string
			for _, lock := range locks {
				got = append(got, lock.Name+"="+lock.Holder)
			}
			slices.Sort(got)
			if strings.Join(got, " ") != steps[0].want {
				t.Fatalf("observed %q, want %q", got, steps[0].want)
			}
			steps[0].then()
			steps = steps[1:]
		}
	})
}
