package client

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// faultyRegistry injects faults into the lease calls of an in-memory registry. A hook may block, or
// return the call's error.
type faultyRegistry struct {
	*memory.Registry
	beforeRelease, afterClaim, beforeRead func() error
}

func noFault() error { return nil }

func lostMessage() error { return failure(registry.CodeOutcomeUnknown) }

func newFaultyRegistry(r *memory.Registry) *faultyRegistry {
	return &faultyRegistry{r, noFault, noFault, noFault}
}

func (r *faultyRegistry) CompleteProcessLease(ctx context.Context, completion registry.ProcessLeaseCompletion) error {
	if err := r.beforeRelease(); err != nil {
		return err
	}
	return r.Registry.CompleteProcessLease(ctx, completion)
}

func (r *faultyRegistry) Park(ctx context.Context, completion registry.ProcessLeaseCompletion, parking registry.Parking) error {
	if err := r.beforeRelease(); err != nil {
		return err
	}
	return r.Registry.Park(ctx, completion, parking)
}

func (r *faultyRegistry) ClaimProcessLease(ctx context.Context, id string, owner registry.LeaseOwnerIdentity, ttlMs uint64) (registry.ProcessLeaseClaimOutcome, error) {
	outcome, err := r.Registry.ClaimProcessLease(ctx, id, owner, ttlMs)
	if err != nil {
		return outcome, err
	}
	return outcome, r.afterClaim()
}

func (r *faultyRegistry) GetProcessLease(ctx context.Context, id string) (*registry.ProcessLease, error) {
	if err := r.beforeRead(); err != nil {
		return nil, err
	}
	return r.Registry.GetProcessLease(ctx, id)
}

// sharedOwner claims the process "p" with one identity.
type sharedOwner struct {
	*faultyRegistry
	t     *testing.T
	owner registry.LeaseOwnerIdentity
}

func newSharedOwner(t *testing.T, owner registry.LeaseOwnerIdentity) *sharedOwner {
	r := memory.New()
	input := registry.ProcessInput{Kind: registry.InputExternal}
	_, err := r.RegisterProcess(t.Context(), registry.ProcessRegistration{ID: "p", Input: input, Disposition: registry.Rerunnable})
	mustSucceed(t, err)
	return &sharedOwner{newFaultyRegistry(r), t, owner}
}

// withSharedOwner runs a subtest in simulated time, and checks that it leaves nothing in the table.
func withSharedOwner(t *testing.T, name string, test func(*testing.T, *sharedOwner)) {
	t.Run(name, func(t *testing.T) {
		owner := LocalOwner("me")
		synctest.Test(t, func(t *testing.T) { test(t, newSharedOwner(t, owner)) })
		handles.mu.Lock()
		defer handles.mu.Unlock()
		if left, found := handles.byKey[claimKey{"p", owner.OwnerID, owner.IncarnationID}]; found {
			t.Errorf("the table still has %d handles", len(left))
		}
	})
}

func mustSucceed(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *sharedOwner) otherClient() *sharedOwner {
	return &sharedOwner{newFaultyRegistry(s.Registry), s.t, s.owner}
}

func (s *sharedOwner) claim() *Lease {
	s.t.Helper()
	l, err := Claim(s.t.Context(), s, "p", s.owner, ttl)
	mustSucceed(s.t, err)
	s.t.Cleanup(l.Close)
	return l
}

// mustSupersede checks that current is trusted, and has the registry's lease with a newer token.
func (s *sharedOwner) mustSupersede(current, old *Lease) {
	s.t.Helper()
	status, err := s.CheckFence(s.t.Context(), "p", current.Fence().FencingToken)
	mustSucceed(s.t, errors.Join(err, current.Err()))
	if !status.Live || status.FencingToken <= old.Fence().FencingToken {
		s.t.Errorf("the new handle's fence is %+v, after token %d", status, old.Fence().FencingToken)
	}
}

func mustBeEndedByOther(t *testing.T, l *Lease) {
	t.Helper()
	for _, err := range []error{l.Err(), context.Cause(l.Context()), appendOne(t.Context(), l)} {
		if !errors.Is(err, ErrLeaseLost) || !errors.Is(err, ErrLeaseClosed) || !strings.Contains(err.Error(), "through another handle") {
			t.Errorf("the error is %v", err)
		}
	}
	if !isLost(l) || l.TrustLeft() != 0 {
		t.Errorf("lost is %t, with %v of trust left", isLost(l), l.TrustLeft())
	}
}

var (
	untilSignal = registry.Parking{EventTypes: []string{"signal"}}
	aSuccess    = registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}
)

// Covers G7.
func TestRelease_OtherHandles(t *testing.T) {
	withSharedOwner(t, "end before the release is sent", func(t *testing.T, s *sharedOwner) {
		first, second := s.claim(), s.otherClient().claim()
		kept, err := Keep(t.Context(), s, first.Lease(), s.LeaseClock(), ttl)
		mustSucceed(t, err)
		s.beforeRelease = func() error {
			mustBeEndedByOther(t, second)
			mustBeEndedByOther(t, kept)
			return nil
		}
		mustSucceed(t, first.Release(t.Context()))
		if isLost(first) {
			t.Error("the releasing handle counts as lost")
		}
	})
	withSharedOwner(t, "do not overtake a parking", func(t *testing.T, s *sharedOwner) {
		first, second := s.claim(), s.otherClient().claim()
		released := make(chan error, 1)
		s.beforeRelease = func() error {
			go func() { released <- second.Release(second.Context()) }()
			synctest.Wait()
			return nil
		}
		mustSucceed(t, first.Park(t.Context(), untilSignal))
		mustSucceed(t, <-released)
		mustBeEndedByOther(t, second)
		if record, _ := s.GetProcess(t.Context(), "p"); record.Runs.Parked == nil {
			t.Error("the process is not suspended")
		}
	})
	withSharedOwner(t, "end only after a successful completion", func(t *testing.T, s *sharedOwner) {
		first, second := s.claim(), s.claim()
		mustBe(t, first.CompleteAndRelease(t.Context(), registry.ProcessAwaitOutput{}), registry.CodeInvalidArgument)
		mustSucceed(t, second.Err())
		mustSucceed(t, first.CompleteAndRelease(t.Context(), aSuccess))
		mustBeEndedByOther(t, second)
	})
	withSharedOwner(t, "survive CompleteProcess and Close", func(t *testing.T, s *sharedOwner) {
		first, second := s.claim(), s.claim()
		_, err := first.CompleteProcess(t.Context(), aSuccess)
		mustSucceed(t, err)
		first.Close()
		mustSucceed(t, second.Err())
	})
	withSharedOwner(t, "end when a closed handle releases", func(t *testing.T, s *sharedOwner) {
		first := s.claim()
		first.Close()
		second := s.claim()
		mustSucceed(t, first.Release(t.Context()))
		mustBeEndedByOther(t, second)
	})
	withSharedOwner(t, "of another registry are not affected", func(t *testing.T, s *sharedOwner) {
		elsewhere := newSharedOwner(t, s.owner)
		old, unrelated := s.claim(), elsewhere.claim()
		s.beforeRelease, elsewhere.beforeRelease = lostMessage, lostMessage
		mustBe(t, old.Release(t.Context()), registry.CodeOutcomeUnknown)
		mustSucceed(t, errors.Join(unrelated.Err(), elsewhere.claim().Err()))
		s.beforeRelease = noFault
		s.mustSupersede(s.claim(), old)
	})
}

func TestClaim_AroundARelease(t *testing.T) {
	for name, through := range map[string]func(*sharedOwner) *sharedOwner{
		"the same client": func(s *sharedOwner) *sharedOwner { return s },
		"another client":  (*sharedOwner).otherClient,
	} {
		withSharedOwner(t, name+" repeats an unknown parking", func(t *testing.T, s *sharedOwner) {
			old, next := s.claim(), through(s)
			s.beforeRelease, next.beforeRelease = lostMessage, lostMessage
			mustBe(t, old.Park(t.Context(), untilSignal), registry.CodeOutcomeUnknown)
			mustBe(t, old.Release(t.Context()), registry.CodeOutcomeUnknown)
			_, err := Claim(t.Context(), next, "p", s.owner, ttl)
			mustBe(t, err, registry.CodeOutcomeUnknown)
			_, err = Keep(t.Context(), next, old.Lease(), s.LeaseClock(), ttl)
			mustBe(t, err, registry.CodeLeaseExpired)

			next.beforeRelease = noFault
			current := next.claim()
			if record, _ := s.GetProcess(t.Context(), "p"); record.Runs.Parked == nil {
				t.Error("the parking was not repeated")
			}
			s.beforeRelease = lostMessage
			mustSucceed(t, old.Release(t.Context()))
			s.mustSupersede(current, old)
		})
		withSharedOwner(t, name+" waits for a release in flight", func(t *testing.T, s *sharedOwner) {
			old, next := s.claim(), through(s)
			s.beforeRelease = func() error {
				time.Sleep(2 * time.Second)
				return nil
			}
			go old.Release(t.Context())
			synctest.Wait()
			short, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := Claim(short, next, "p", s.owner, ttl); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("the claim returned %v", err)
			}
			s.mustSupersede(next.claim(), old)
		})
	}
	withSharedOwner(t, "repeats a release that was never sent", func(t *testing.T, s *sharedOwner) {
		old := s.claim()
		s.beforeRelease = func() error { return failure(registry.CodeNoLeader) }
		mustBe(t, old.Release(t.Context()), registry.CodeNoLeader)
		s.beforeRelease = noFault
		current := s.claim()
		mustSucceed(t, old.Release(t.Context()))
		s.mustSupersede(current, old)
	})
	withSharedOwner(t, "does not repeat a rejected parking", func(t *testing.T, s *sharedOwner) {
		old := s.claim()
		mustBe(t, old.Park(t.Context(), registry.Parking{ProcessID: "missing"}), registry.CodeNotFound)
		if *s.claim().Fence() != *old.Fence() {
			t.Error("the claim got new tokens")
		}
	})
	withSharedOwner(t, "distrusts a grant that was released before its response", func(t *testing.T, s *sharedOwner) {
		old := s.claim()
		s.afterClaim = func() error { return old.Release(t.Context()) }
		s.mustSupersede(s.claim(), old)
	})
	withSharedOwner(t, "survives the repeat of a release from before a long outage", func(t *testing.T, s *sharedOwner) {
		old := s.claim()
		s.beforeRelease = lostMessage
		mustBe(t, old.Release(t.Context()), registry.CodeOutcomeUnknown)
		time.Sleep(2 * ttl) // without calls, lease time hardly advances
		s.beforeRelease = noFault
		current := s.claim()
		mustSucceed(t, old.Release(t.Context()))
		status, err := s.CheckFence(t.Context(), "p", old.Fence().FencingToken)
		mustSucceed(t, errors.Join(err, current.Err()))
		if !status.Live {
			t.Errorf("the fence is %+v", status)
		}
	})
	withSharedOwner(t, "forgets the release of an expired lease", func(t *testing.T, s *sharedOwner) {
		old := s.claim()
		s.beforeRelease = lostMessage
		mustBe(t, old.Release(t.Context()), registry.CodeOutcomeUnknown)
		for range ttl/time.Second + 1 {
			time.Sleep(time.Second)
			_, err := s.GetProcessLease(t.Context(), "p") // advances lease time
			mustSucceed(t, err)
		}
		s.mustSupersede(s.claim(), old)
	})
}

func TestClaim_WarnsOfALiveHandle(t *testing.T) {
	var log strings.Builder
	n := newLeaseNode(t)
	c := n.client(t, WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
	n.claimBy(t, c).Close()
	n.claimBy(t, c)
	if log.Len() > 0 {
		t.Errorf("a closed handle caused a warning: %s", &log)
	}
	n.claimBy(t, c)
	if strings.Count(log.String(), "client.Lock") != 1 {
		t.Errorf("the log is %q", &log)
	}
}
