package node_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
)

// lockOf tries once to get a lock, which it creates with this kind if necessary.
func lockOf(name, kind, ownerID string) registry.LockRequest {
	owner := registry.LeaseOwnerIdentity{OwnerID: ownerID, IncarnationID: "1"}
	return registry.LockRequest{Name: name, Owner: owner, TTLMs: 600_000, Register: true, Kind: kind}
}

func mustLock(t *testing.T, c *client.Client, request registry.LockRequest) registry.ProcessLease {
	t.Helper()
	outcome, err := c.AcquireLock(t.Context(), request)
	if outcome.Acquired == nil {
		t.Fatalf("%s was not acquired: %+v, %v", request.Name, outcome, err)
	}
	return *outcome.Acquired
}

func mustUnlock(t *testing.T, c *client.Client, lease registry.ProcessLease) {
	t.Helper()
	if err := c.CompleteProcessLease(t.Context(), registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken}); err != nil {
		t.Fatal(err)
	}
}

func listLocks(t *testing.T, c *client.Client, filter registry.LockFilter) []registry.LockStatus {
	return must(registry.Collect(t.Context(), func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.LockStatus], error) {
		page.Size = 1
		return c.ListLocks(ctx, filter, page)
	}))
}

// wantLocks compares locks with a text that has "name:holder" for each.
func wantLocks(t *testing.T, what string, locks []registry.LockStatus, want string) {
	t.Helper()
	var got []string
	for _, lock := range locks {
		got = append(got, lock.Name+":"+lock.Holder)
	}
	if strings.Join(got, " ") != want {
		t.Errorf("%s: %q, want %q", what, got, want)
	}
}

func lockChanges(t *testing.T, c *client.Client, filter registry.LockFilter, cursor string) registry.LockChanges {
	return must(c.AwaitLockChanges(t.Context(), filter, cursor, 0))
}

// startWaiter returns once c waits for a lock. The channel gets nil if c acquires it, or else the error.
func startWaiter(t *testing.T, c *client.Client, request registry.LockRequest) <-chan error {
	t.Helper()
	request.WaitMs, request.KeepPlace = registry.MaxLockWaitMs, true
	request.Place = must(c.AcquireLock(t.Context(), request)).Place
	result := make(chan error, 1)
	go func() {
		for {
			if outcome, err := c.AcquireLock(t.Context(), request); err != nil || outcome.Acquired != nil {
				result <- err
				return
			}
		}
	}()
	return result
}

func TestKindToken_CreatesLocks(t *testing.T) {
	s, ctx := startTeams(t), t.Context()
	for _, kinds := range []string{"mail", "mai*"} {
		mail := s.as(t, registry.RoleApp, kinds)
		for _, slots := range []uint32{0, 2} {
			request := lockOf(fmt.Sprint("locks/", kinds, slots), "", "a")
			request.Slots, request.Temporary = slots, slots > 0
			for _, request.Kind = range []string{"", "external", "invoice"} {
				_, err := mail.AcquireLock(ctx, request)
				wantCode(t, fmt.Sprintf("%s of the kind %q", request.Name, request.Kind), err, registry.CodePermissionDenied)
				if !strings.Contains(fmt.Sprint(err), "option `kind`") {
					t.Errorf("the error does not name the option: %v", err)
				}
			}
			wantLocks(t, "the locks after the denials", listLocks(t, s.app, registry.LockFilter{Prefix: request.Name}), "")
			request.Kind = "mail"
			mustUnlock(t, mail, must(mail.RenewProcessLease(ctx, mustLock(t, mail, request), 60_000)))
			request.Kind = "" // the stored kind counts
			mustLock(t, mail, request)
		}
	}
}

func TestKindToken_LocksOfOtherKinds(t *testing.T) {
	s, ctx := startTeams(t), t.Context()
	mail := s.as(t, registry.RoleApp, "mail")
	cursor := lockChanges(t, mail, registry.LockFilter{}, "").Cursor
	slot := lockOf("slots", "invoice", "biller")
	slot.Slots = 1
	held := mustLock(t, s.app, lockOf("held", "invoice", "biller"))
	mustLock(t, s.app, slot)
	mustUnlock(t, s.app, mustLock(t, s.app, lockOf("free", "invoice", "biller")))
	mustLock(t, s.app, lockOf("own", "mail", "mailer"))

	_, denied := mail.ClaimProcessLease(ctx, "held", held.Owner, 1000)
	if denied == nil {
		t.Fatal("a token for another kind may claim the lock")
	}
	// The error does not reveal that "order" is a job, or that "invoice" has finished.
	for _, name := range []string{"held", "free", "slots", "order", "invoice"} {
		request := lockOf(name, "mail", "biller")
		request.WaitMs, request.KeepPlace = registry.MaxLockWaitMs, true
		if name == "slots" {
			request.Slots = 1
		}
		_, err := mail.AcquireLock(ctx, request)
		wantCode(t, "waiting for "+name, err, registry.CodeOf(denied))
	}
	all := listLocks(t, s.app, registry.LockFilter{})
	wantLocks(t, "the list of an app", all, "free: held:biller own:mailer slots/slot-0:biller")
	if slices.ContainsFunc(all, func(lock registry.LockStatus) bool { return lock.WaiterCount > 0 }) {
		t.Errorf("a denied caller has kept a place: %+v", all)
	}

	for who, c := range map[string]*client.Client{"an app": mail, "an observer": s.as(t, registry.RoleObserver, "mail"), "a submitter": s.as(t, registry.RoleSubmitter, "mail")} {
		wantLocks(t, "the list of "+who, listLocks(t, c, registry.LockFilter{}), "own:mailer")
		wantLocks(t, "the changes of "+who, lockChanges(t, c, registry.LockFilter{}, cursor).Locks, "own:mailer")
		for _, name := range []string{"held", "order"} {
			wantLocks(t, name+" in the list of "+who, listLocks(t, c, registry.LockFilter{Name: name}), "")
			wantLocks(t, name+" in the changes of "+who, lockChanges(t, c, registry.LockFilter{Name: name}, cursor).Locks, "")
		}
	}
}

// TestKindToken_DeletedLocks has changes whose processes no longer tell their kinds.
func TestKindToken_DeletedLocks(t *testing.T) {
	slowtest.Mark(t)
	s := startTeams(t)
	mail := s.as(t, registry.RoleObserver, "mail")
	cursor := lockChanges(t, mail, registry.LockFilter{}, "").Cursor
	for _, request := range []registry.LockRequest{lockOf("other", "invoice", "a"), lockOf("own", "mail", "a"), lockOf("reused", "mail", "a")} {
		request.Temporary = true
		mustUnlock(t, s.app, mustLock(t, s.app, request))
	}
	nodetest.Eventually(t, "the leader deletes the locks", func() error {
		if left := listLocks(t, s.app, registry.LockFilter{}); len(left) > 0 {
			return fmt.Errorf("%d are left", len(left))
		}
		return nil
	})
	mustLock(t, s.app, lockOf("reused", "invoice", "biller"))
	wantLocks(t, "the changes of an app", lockChanges(t, s.app, registry.LockFilter{}, cursor).Locks, "other: own: reused:biller")
	wantLocks(t, "the changes for one kind", lockChanges(t, mail, registry.LockFilter{}, cursor).Locks, "own: reused:")
}

func TestLocks_CallsEndWithTheirToken(t *testing.T) {
	slowtest.Mark(t)
	s, ctx := startTeams(t), t.Context()
	operator := s.dial(t, 0, s.with(t, "operator", certs.RoleOperator))
	secret, token, err := operator.CreateToken(ctx, registry.TokenRequest{Name: "revoked", Role: registry.RoleApp, TTLMs: 600_000})
	revoked := s.dial(t, 0, client.WithTLS(client.TLSFiles{CA: s.file("ca")}), client.WithToken(must(secret, err)))
	released := mustLock(t, s.app, lockOf("released", "", "holder"))
	mustLock(t, s.app, lockOf("held", "", "holder"))
	cursor, observer := lockChanges(t, revoked, registry.LockFilter{}, "").Cursor, make(chan error, 1)
	go func() {
		_, err := revoked.AwaitLockChanges(ctx, registry.LockFilter{Name: "held"}, cursor, registry.MaxClaimWaitMs)
		observer <- err
	}()
	calls := map[string]<-chan error{
		"the observer":               observer,
		"the waiter of a held lock":  startWaiter(t, revoked, lockOf("held", "", "a")),
		"the waiter whose turn came": startWaiter(t, revoked, lockOf("released", "", "a")),
	}
	next := startWaiter(t, s.app, lockOf("released", "", "b"))
	wantCode(t, "the revocation", operator.RevokeToken(ctx, token.ID), 0)
	mustUnlock(t, s.app, released)
	timeout := time.After(registry.MaxClaimWaitMs * time.Millisecond / 2)
	for who, result := range calls {
		select {
		case err := <-result:
			wantCode(t, who, err, registry.CodeUnauthenticated)
		case <-timeout:
			t.Fatalf("%s is still waiting", who)
		}
	}
	wantCode(t, "the next waiter", <-next, 0)
	wantLocks(t, "the holders", listLocks(t, s.app, registry.LockFilter{}), "held:holder released:b")
}

// TestLocks_RevealNoLeaseToken reads whole responses, over HTTPS through a follower.
func TestLocks_RevealNoLeaseToken(t *testing.T) {
	t.Parallel()
	s := startSecured(t, 3)
	token, follower := s.tokens(t), s.raw(t, (s.AwaitLeader()+1)%3)
	app := s.dial(t, 0, s.with(t, "holder", certs.RoleApp))
	cursor := lockChanges(t, app, registry.LockFilter{}, "").Cursor
	held := mustLock(t, app, lockOf("l", "mail", "the-holder"))
	call := func(token, method, body string) {
		t.Helper()
		var text []byte
		nodetest.Eventually(t, "the follower knows the token", func() (err error) {
			request := must(http.NewRequestWithContext(t.Context(), http.MethodPost, follower.URL+httpapi.Prefix+method, strings.NewReader(body)))
			request.Header.Set("Content-Type", "application/json")
			text, err = follower.With(token).Do(request)
			return err
		})
		if !strings.Contains(string(text), "the-holder") || strings.Contains(string(text), held.LeaseToken) {
			t.Errorf("%s lacks the holder, or has its lease token: %s", method, text)
		}
	}
	for _, role := range []registry.Role{registry.RoleOperator, registry.RoleApp, registry.RoleObserver, registry.RoleSubmitter} {
		secret := token(role)
		call(secret, "ListLocks", `{}`)
		call(secret, "AwaitLockChanges", fmt.Sprintf(`{"cursor":%q}`, cursor))
	}
	// Another caller that claims the holder's identity is not the holder.
	for _, ownerID := range []string{"other", "the-holder"} {
		call(token(registry.RoleApp, "mail", ownerID), "AcquireLock", fmt.Sprintf(`{"name":"l","owner":{"owner_id":%q,"incarnation_id":"1"},"ttl_ms":1000}`, ownerID))
	}
}

// wantOnlyExistingLocks checks that no lock of the kind "mail" can be created, and that held changes hands.
func wantOnlyExistingLocks(t *testing.T, c *client.Client, held registry.ProcessLease) {
	t.Helper()
	for _, slots := range []uint32{0, 2} {
		request := lockOf("locks/new", "mail", "a")
		request.Slots, request.WaitMs, request.KeepPlace = slots, registry.MaxLockWaitMs, true
		for _, request.Temporary = range []bool{false, true} {
			_, err := c.AcquireLock(t.Context(), request)
			wantCode(t, fmt.Sprintf("%+v", request), err, registry.CodeQuotaExceeded)
		}
	}
	waiter := startWaiter(t, c, lockOf(held.ProcessID, "mail", "next"))
	mustUnlock(t, c, must(c.RenewProcessLease(t.Context(), held, 600_000)))
	wantCode(t, "the waiter of an existing lock", <-waiter, 0)
	wantLocks(t, "the locks", listLocks(t, c, registry.LockFilter{Prefix: "locks/"}), held.ProcessID+":next")
}

// firstLock takes a temporary lock.
func firstLock(t *testing.T, c *client.Client) registry.ProcessLease {
	request := lockOf("locks/old", "mail", "a")
	request.Temporary = true
	return mustLock(t, c, request)
}

func TestAcquireLock_AtTheQuota(t *testing.T) {
	t.Parallel()
	nodes := nodetest.Start(t, 1, func(config *node.Config) { config.Limits.StateBytes = 100 << 10 })
	c := dial(t, nodes.Addrs())
	held := firstLock(t, c)
	var err error
	for i := 0; err == nil && i < 1000; i++ {
		_, err = c.AcquireLock(t.Context(), lockOf(fmt.Sprintf("filler/%0400d", i), "", "a"))
	}
	wantCode(t, "the last of many locks", err, registry.CodeQuotaExceeded)
	wantOnlyExistingLocks(t, c, held)
}

func TestAcquireLock_WithAFullShare(t *testing.T) {
	t.Parallel()
	c := dial(t, nodetest.Start(t, 1, nil).Addrs())
	wantCode(t, "the share", c.SetLimit(t.Context(), registry.LimitTarget{Key: "kind/external"}, registry.Limit{Unfinished: new(uint64(1))}), 0)
	mustLock(t, c, lockOf("before", "", "a"))
	must(c.RegisterProcess(t.Context(), rules.LockRegistration("no lock", "")))
	mustLock(t, c, lockOf("after", "", "a"))
}
