package client

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

func mustLock(t *testing.T, r registry.Registry, opts ...LeaseOption) *Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	t.Cleanup(cancel)
	l, err := Lock(ctx, r, "nightly", ttl, opts...)
	mustSucceed(t, err)
	t.Cleanup(l.Close)
	return l
}

// submitsAfterRead lets a job take an ID just after a read has found it unused.
type submitsAfterRead struct{ *faultyRegistry }

func (r submitsAfterRead) GetProcess(ctx context.Context, id string) (registry.ProcessRecord, error) {
	record, err := r.Registry.GetProcess(ctx, id)
	if _, failed := r.RegisterProcess(ctx, journal.NewJob(id, "ship", registry.JSON(`1`))); failed != nil {
		return record, failed
	}
	return record, err
}

// prefixesLocks overrides only the calls with which a polling Lock names its lock.
type prefixesLocks struct{ *faultyRegistry }

func (r prefixesLocks) RegisterProcess(ctx context.Context, lock registry.ProcessRegistration) (registry.ProcessRecord, error) {
	lock.ID = "locks/" + lock.ID
	return r.Registry.RegisterProcess(ctx, lock)
}

func (r prefixesLocks) GetProcessLease(ctx context.Context, id string) (*registry.ProcessLease, error) {
	return r.Registry.GetProcessLease(ctx, "locks/"+id)
}

func (r prefixesLocks) ClaimProcessLease(ctx context.Context, id string, owner registry.LeaseOwnerIdentity, ttlMs uint64) (registry.ProcessLeaseClaimOutcome, error) {
	return r.Registry.ClaimProcessLease(ctx, "locks/"+id, owner, ttlMs)
}

// deniesReclaims counts the reclaims, and responds as if the holder had other credentials.
type deniesReclaims struct {
	*faultyRegistry
	count *int
}

func (r deniesReclaims) ReclaimProcessLease(_ context.Context, _ string, _ registry.LeaseOwnerIdentity, held registry.ProcessLease, _ registry.HolderVerdict, _ uint64) (registry.ProcessLeaseClaimOutcome, error) {
	*r.count++
	return registry.ProcessLeaseClaimOutcome{Busy: &held}, nil
}

type failsRenewals struct {
	*faultyRegistry
	until time.Time
}

func (r failsRenewals) RenewProcessLease(ctx context.Context, lease registry.ProcessLease, ttlMs uint64) (registry.ProcessLease, error) {
	if time.Now().Before(r.until) {
		return registry.ProcessLease{}, failure(registry.CodeNoLeader)
	}
	return r.Registry.RenewProcessLease(ctx, lease, ttlMs)
}

func TestLock(t *testing.T) {
	run := func(name string, test func(*testing.T, *faultyRegistry)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newFaultyRegistry(memory.New())) })
		})
	}
	run("excludes goroutines", func(t *testing.T, r *faultyRegistry) {
		var counter atomic.Int32
		var group sync.WaitGroup
		for range 20 {
			group.Go(func() {
				l, err := Lock(t.Context(), r, "nightly", ttl)
				if err != nil {
					t.Error(err)
					return
				}
				defer l.Release(t.Context())
				seen := counter.Load()
				time.Sleep(time.Second)
				counter.Store(seen + 1)
			})
		}
		group.Wait()
		if counter.Load() != 20 {
			t.Errorf("counted to %d", counter.Load())
		}
	})
	run("claims nothing while the lock is held", func(t *testing.T, r *faultyRegistry) {
		holder := mustLock(t, r).Lease().Owner.OwnerID
		r.afterClaim = func() error { return errors.New("a waiter has claimed") }
		ctx, cancel := context.WithTimeout(t.Context(), 2*ttl)
		defer cancel()
		_, err := Lock(ctx, r, "nightly", ttl, WithReclaim())
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), holder) {
			t.Errorf("the error is %v", err)
		}
	})
	run("asks once for a lease that the cluster does not let it take", func(t *testing.T, r *faultyRegistry) {
		mustLock(t, r)
		ctx, cancel := context.WithTimeout(t.Context(), 2*ttl)
		defer cancel()
		claims := 0
		options, _ := newLeaseOptions(ttl, nil)
		waiter := newWaiter(deniesReclaims{r, &claims}, "nightly", options)
		waiter.IsDead = func(registry.LeaseOwnerIdentity) bool { return true }
		err := waiter.Wait(ctx)
		if !errors.Is(err, context.DeadlineExceeded) || claims != 1 {
			t.Errorf("%d claims, and the error is %v", claims, err)
		}
	})
	run("takes a lease when it expires", func(t *testing.T, r *faultyRegistry) {
		mustLock(t, r).Close()
		began := time.Now()
		mustLock(t, r)
		if waited := time.Since(began); waited < ttl || waited > ttl+time.Second {
			t.Errorf("waited for %v", waited)
		}
	})
	run("outlasts an outage and a lost grant", func(t *testing.T, r *faultyRegistry) {
		recovery := time.Now().Add(time.Minute)
		r.beforeRead = func() error {
			if time.Now().Before(recovery) {
				return failure(registry.CodeNoLeader)
			}
			return nil
		}
		r.afterClaim = func() error {
			r.afterClaim = noFault
			return lostMessage()
		}
		if token := mustLock(t, r).Fence().FencingToken; token != 1 {
			t.Errorf("got token %d instead of the lost grant", token)
		}
	})
	for name, response := range map[string]func() error{"late": noFault, "lost": lostMessage} {
		run("releases a "+name+" grant after a cancellation", func(t *testing.T, r *faultyRegistry) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			r.afterClaim = func() error {
				cancel()
				return response()
			}
			if _, err := Lock(ctx, r, "nightly", ttl); !errors.Is(err, context.Canceled) {
				t.Errorf("the error is %v", err)
			}
			if held, err := r.GetProcessLease(t.Context(), "nightly"); held != nil || err != nil {
				t.Errorf("the lease is %+v, %v", held, err)
			}
		})
	}
	run("renews a late grant before the work, and keeps waiting if that fails", func(t *testing.T, r *faultyRegistry) {
		r.afterClaim = func() error {
			time.Sleep(ttl / 3)
			return nil
		}
		began := time.Now()
		lease := mustLock(t, failsRenewals{r, began.Add(ttl / 2)})
		took(t, began, 2*ttl/3, ttl)
		if token, left := lease.Fence().FencingToken, lease.TrustLeft(); token != 1 || left < ttl*9/10 {
			t.Errorf("the lease has the token %d, and is trusted for %v", token, left)
		}
	})
	run("releases a late grant that it cannot renew within the limit", func(t *testing.T, r *faultyRegistry) {
		r.afterClaim = func() error {
			time.Sleep(ttl / 3)
			return nil
		}
		_, err := Lock(t.Context(), failsRenewals{r, time.Now().Add(time.Hour)}, "nightly", ttl, WithMaxWait(ttl/2))
		mustBe(t, err, registry.CodeNoLeader)
		if held, err := r.GetProcessLease(t.Context(), "nightly"); held != nil || err != nil {
			t.Errorf("the lease is %+v, %v", held, err)
		}
	})
	run("names the option kind to a token that is restricted to kinds", func(t *testing.T, r *faultyRegistry) {
		_, token, err := r.CreateToken(t.Context(), registry.TokenRequest{Name: "billing", Role: registry.RoleApp, Kinds: []string{"billing"}, TTLMs: 60_000})
		mustSucceed(t, err)
		ctx := registry.WithOptions(t.Context(), registry.CallOptions{Caller: rules.CallerWith(&token)})
		_, err = Lock(ctx, r, "nightly", ttl)
		mustBe(t, err, registry.CodePermissionDenied)
		if !strings.Contains(err.Error(), "the option `kind`") {
			t.Errorf("the error has no advice: %v", err)
		}
		lease, err := Lock(ctx, r, "nightly", ttl, WithKind("billing"))
		mustSucceed(t, err)
		lease.Close()
	})
	run("rejects a job, whether or not a worker has it", func(t *testing.T, r *faultyRegistry) {
		_, err := r.RegisterProcess(t.Context(), journal.NewJob("order-2", "ship", registry.JSON(`1`)))
		mustSucceed(t, err)
		_, err = Lock(t.Context(), r, "order-2", ttl)
		mustBe(t, err, registry.CodeInvalidArgument)

		attempt, err := Claim(t.Context(), r, "order-2", LocalOwner("worker"), ttl)
		mustSucceed(t, err)
		defer attempt.Close()
		if token := attempt.Fence().FencingToken; token != 1 {
			t.Errorf("the worker got token %d, so Lock has claimed the job", token)
		}
		ctx, cancel := context.WithTimeout(t.Context(), ttl)
		defer cancel()
		_, err = Lock(ctx, r, "order-2", ttl)
		mustBe(t, err, registry.CodeInvalidArgument)
		if !strings.Contains(err.Error(), "`locks/order-2`") {
			t.Errorf("the error has no advice: %v", err)
		}
	})
	run("rejects a job that is submitted during the call", func(t *testing.T, r *faultyRegistry) {
		_, err := Lock(t.Context(), submitsAfterRead{r}, "order-2", ttl)
		mustBe(t, err, registry.CodeInvalidArgument)
	})
	run("accepts a job's ID that a wrapper prefixes", func(t *testing.T, r *faultyRegistry) {
		_, err := r.RegisterProcess(t.Context(), journal.NewJob("nightly", "backup", registry.JSON(`1`)))
		mustSucceed(t, err)
		if id := mustLock(t, prefixesLocks{r}).Lease().ProcessID; id != "locks/nightly" {
			t.Errorf("locked %s", id)
		}
	})
	run("does not wait in vain", func(t *testing.T, r *faultyRegistry) {
		holder := mustLock(t, r)
		_, err := Lock(t.Context(), r, "nightly", 0)
		mustBe(t, err, registry.CodeInvalidArgument)
		_, err = Lock(t.Context(), r, "", ttl)
		mustBe(t, err, registry.CodeInvalidArgument)
		mustSucceed(t, holder.CompleteAndRelease(t.Context(), aSuccess))
		_, err = Lock(t.Context(), r, "nightly", ttl)
		mustBe(t, err, registry.CodeTerminal)
	})
}

func TestLock_WarnsOnceOfAnOutage(t *testing.T) {
	var log strings.Builder
	var calls atomic.Int32
	n := newLeaseNode(t)
	n.on(&pb.AcquireLockRequest{}, func(context.Context, proto.Message) (proto.Message, registry.AnswerInfo, error) {
		if calls.Add(1) <= 3 {
			return nil, registry.AnswerInfo{}, lostMessage() // which a client without sessions does not retry
		}
		return wire.AcquireLockResponse(registry.LockOutcome{Acquired: &n.granted}), registry.AnswerInfo{}, nil
	})
	mustLock(t, n.client(t, WithRetryTimeout(0), WithLogger(slog.New(slog.NewTextHandler(&log, nil)))))
	if strings.Count(log.String(), "failed to acquire lock") != 1 {
		t.Errorf("the log is %q", &log)
	}
}

func TestLock_EndsWithItsClient(t *testing.T) {
	c := newLeaseNode(t).client(t)
	mustSucceed(t, c.Close())
	_, err := Lock(t.Context(), c, "nightly", ttl)
	mustBe(t, err, registry.CodeNoLeader)
}
