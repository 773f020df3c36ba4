package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// lockUnder takes a lock without any limit on the wait. slots is 0 for a lock that is no semaphore.
func lockUnder(ctx context.Context, t *testing.T, r registry.Registry, name string, slots int) (*Lease, error) {
	var opts []LeaseOption
	if slots > 0 {
		opts = append(opts, WithSlots(slots))
	}
	lease, err := Lock(ctx, r, name, ttl, opts...)
	if err == nil {
		t.Cleanup(lease.Close)
	}
	return lease, err
}

// hourLong returns a context without a deadline, which still ends an endless wait.
func hourLong(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	timer := time.AfterFunc(time.Hour, cancel)
	t.Cleanup(func() { timer.Stop() })
	return ctx
}

func mustBeReentry(t *testing.T, err error) {
	t.Helper()
	mustBe(t, err, registry.CodeInvalidArgument)
	if text := err.Error(); !strings.Contains(text, "lock `nightly` is already held by this caller") || !strings.Contains(text, "WithMaxWait") {
		t.Errorf("the error is %v", err)
	}
}

func TestLock_Reentry(t *testing.T) {
	// In each case, only the last call has no room.
	for _, slots := range [][]int{{0, 0}, {2, 0}, {0, 2}, {1, 3}, {2, 2, 2}, {2, 3, 3}, {3, 3, 2}} {
		inQueue(t, fmt.Sprint("is an error with the slots ", slots), func(t *testing.T, r *memory.Registry) {
			ctx, last := hourLong(t), len(slots)-1
			for i, n := range slots[:last] {
				lease, err := lockUnder(ctx, t, r, "nightly", n)
				mustSucceed(t, err)
				other, err := lockUnder(lease.Context(), t, r, fmt.Sprint("other-", i), 0)
				mustSucceed(t, err)
				ctx = other.Context()
			}
			_, err := lockUnder(ctx, t, r, "nightly", slots[last])
			mustBeReentry(t, err)
		})
	}
	inQueue(t, "is an error through a wrapper", func(t *testing.T, r *memory.Registry) {
		wrapper := prefixesLocks{newFaultyRegistry(r)}
		outer, err := lockUnder(hourLong(t), t, wrapper, "nightly", 0)
		mustSucceed(t, err)
		_, err = lockUnder(outer.Context(), t, wrapper, "nightly", 0)
		mustBeReentry(t, err)
	})
	inQueue(t, "is an error under a claim", func(t *testing.T, r *memory.Registry) {
		mustSucceed(t, mustLock(t, r).Release(t.Context()))
		outer, err := Claim(hourLong(t), r, "nightly", LocalOwner("me"), ttl)
		mustSucceed(t, err)
		defer outer.Close()
		_, err = lockUnder(outer.Context(), t, r, "nightly", 0)
		mustBeReentry(t, err)
	})
	inQueue(t, "does not concern limited waits", func(t *testing.T, r *memory.Registry) {
		outer, err := lockUnder(hourLong(t), t, r, "nightly", 0)
		mustSucceed(t, err)
		if _, err := Lock(outer.Context(), r, "nightly", ttl, WithMaxWait(time.Second)); !errors.As(err, new(*BusyError)) {
			t.Errorf("with WithMaxWait, the error is %v", err)
		}
		ctx, cancel := context.WithTimeout(outer.Context(), time.Second)
		defer cancel()
		if _, err := Lock(ctx, r, "nightly", ttl); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("with a deadline, the error is %v", err)
		}
	})
	inQueue(t, "does not concern another cluster", func(t *testing.T, r *memory.Registry) {
		outer, err := lockUnder(hourLong(t), t, r, "nightly", 0)
		mustSucceed(t, err)
		other := memory.New()
		mustLock(t, other).Close()
		_, err = lockUnder(outer.Context(), t, other, "nightly", 0)
		mustSucceed(t, err)
	})
	inQueue(t, "does not concern a lease that is no longer held", func(t *testing.T, r *memory.Registry) {
		outer, err := lockUnder(t.Context(), t, r, "nightly", 0)
		mustSucceed(t, err)
		outer.Close()
		_, err = lockUnder(context.WithoutCancel(outer.Context()), t, r, "nightly", 0)
		mustSucceed(t, err)
	})
	inQueue(t, "does not concern a further slot that a rival holds", func(t *testing.T, r *memory.Registry) {
		rival := mustLock(t, r, WithSlots(2))
		outer, err := lockUnder(hourLong(t), t, r, "nightly", 2)
		mustSucceed(t, err)
		inner := joinQueue(outer.Context(), t, r, WithSlots(2))
		mustSucceed(t, rival.Release(t.Context()))
		synctest.Wait()
		if <-inner == nil {
			t.Error("the wait has failed")
		}
	})
}
