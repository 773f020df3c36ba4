package client

import (
	"context"
	"os/exec"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client/liveness"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

func TestClaimOrReclaim(t *testing.T) {
	// A real child that has ended: no process has its pid and start time.
	child := exec.Command("cat")
	stdin, err := child.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	gone, err := liveness.Of(uint32(child.Process.Pid))
	stdin.Close()
	if err != nil {
		t.Fatal(err)
	}
	if err := child.Wait(); err != nil {
		t.Fatal(err)
	}
	held := func(l registry.LeaseOwnerLiveness) *registry.ProcessLease {
		return &registry.ProcessLease{ProcessID: "p", LeaseToken: "t", FencingToken: 3,
			Owner: registry.LeaseOwnerIdentity{OwnerID: "o", IncarnationID: "i", Liveness: l}}
	}
	me := LocalOwner("me")
	for _, test := range []struct {
		name               string
		holder             *registry.ProcessLease
		acquired, reclaims bool
	}{
		{"a free lease is claimed and not reclaimed", nil, true, false},
		{"that of a dead holder is reclaimed", held(gone), true, true},
		{"that of a holder who runs is left alone", held(me.Liveness), false, false},
		{"that of an opaque holder is left alone", held(registry.LeaseOwnerLiveness{}), false, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			fake := &leases{holder: test.holder}
			outcome, err := ClaimOrReclaim(t.Context(), fake, "p", me, 1000)
			if err != nil || (outcome.Acquired != nil) != test.acquired {
				t.Fatalf("%+v, %v", outcome, err)
			}
			if (len(fake.reclaimed) == 1) != test.reclaims || (test.reclaims && fake.reclaimed[0] != *test.holder) {
				t.Errorf("reclaimed with %+v", fake.reclaimed)
			}
		})
	}
	t.Run("Lock does not wait for a dead holder", func(t *testing.T) {
		s := newSharedOwner(t, held(gone).Owner)
		_, err := s.ClaimProcessLease(t.Context(), "p", s.owner, registry.MaxLeaseTTLMs)
		mustSucceed(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		lease, err := Lock(ctx, s, "p", ttl, WithReclaim())
		mustSucceed(t, err)
		lease.Close()
	})
	for id, opts := range map[string][]LeaseOption{"nightly": nil, "nightly/slot-0": {WithSlots(1)}} {
		inQueue(t, "a waiter in the queue reclaims "+id+" soon after a dead holder has got it", func(t *testing.T, r *memory.Registry) {
			holder := mustLock(t, r, opts...)
			request := registry.LockRequest{Name: "nightly", Owner: held(gone).Owner, TTLMs: 30_000, WaitMs: 2000, Slots: uint32(len(opts))}
			go r.AcquireLock(t.Context(), request)
			time.Sleep(time.Millisecond)
			waiter := joinQueue(t.Context(), t, r, append(opts, WithReclaim())...)
			time.Sleep(time.Second)
			began := time.Now()
			mustSucceed(t, holder.Release(t.Context()))
			if lease := (<-waiter).Lease(); lease.ProcessID != id || lease.FencingToken != 3 {
				t.Errorf("got %+v", lease)
			}
			took(t, began, 0, 250*time.Millisecond)
		})
	}
	t.Run("a registry agrees, and gives the next fencing token", func(t *testing.T) {
		r := memory.New()
		input := registry.ProcessInput{Kind: registry.InputExternal}
		if _, err := r.RegisterProcess(t.Context(), registry.ProcessRegistration{
			ID: "p", Input: input, Disposition: registry.Rerunnable, Identity: registry.DeriveIdentity(input)}); err != nil {
			t.Fatal(err)
		}
		for i, step := range []struct {
			owner registry.LeaseOwnerIdentity
			// holder is who has the lease afterwards.
			holder string
		}{
			{held(gone).Owner, "o"}, {me, "me"}, {me, "me"}, {LocalOwner("late"), "me"},
		} {
			outcome, err := ClaimOrReclaim(t.Context(), r, "p", step.owner, 60_000)
			if err != nil || (outcome.Acquired != nil) != (step.holder == step.owner.OwnerID) {
				t.Fatalf("step %d: %+v, %v", i, outcome, err)
			}
		}
		lease, err := r.GetProcessLease(t.Context(), "p")
		if err != nil || lease.Owner != me || lease.FencingToken != 2 {
			t.Errorf("%+v, %v", lease, err)
		}
	})
}
