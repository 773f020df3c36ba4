//go:build unix && slow

package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
)

// downtime is how long after the kill the node's clock resumes. It exceeds the age for deletion by
// size, but neither the TTL of a lock nor that of a person's stored token.
const downtime = 2 * time.Minute

// TestStoredData_OperationsStayInEffect starts this version's node on the locks, the people, the
// standby and the retention rules that each release has left.
func TestStoredData_OperationsStayInEffect(t *testing.T) {
	t.Parallel()
	for _, r := range release.Since(6) {
		for _, place := range []string{inLog, inSnapshot} {
			t.Run(r.Version+"/"+place, func(t *testing.T) {
				t.Parallel()
				n, known := openOperations(t, r, place)
				if r.Format >= 7 {
					checkReleasedStandby(t, n) // first, because a newer format waits for every member
				}
				awaitFormat(t, n.cluster, fsm.NewestFormat)
				t.Run("people", func(t *testing.T) { checkReleasedPeople(t, n, known) })
				t.Run("locks", func(t *testing.T) { checkReleasedLocks(t, n.operator, known.Leases) })
				if r.Format >= 7 {
					t.Run("semaphore", func(t *testing.T) { checkReleasedSemaphore(t, n.operator, known.Leases) })
					t.Run("temporary locks", func(t *testing.T) { checkReleasedTemporaryLocks(t, n.operator, known.Leases) })
				}
				t.Run("retention by size", func(t *testing.T) { checkReleasedRetention(t, n) })
			})
		}
	}
}

func openOperations(t *testing.T, r release.Release, place string) (n signInNode, known toldOperations) {
	paralleltest.Await(t)
	files := openFixture(t, r.Name()+".operations.zip")
	text, err := fs.ReadFile(files, path.Join(place, toldFile))
	noError(t, err)
	noError(t, json.Unmarshal(text, &known))
	return startSignInNode(t, localcluster.Options{
		Binary: binary, Dir: t.TempDir(),
		Env:    clockFrom(known.Killed.Add(downtime)),
		Volume: func(id, dir string) error { copyFolder(t, dir, files, path.Join(place, id)); return nil },
	}), known
}

func checkReleasedPeople(t *testing.T, n signInNode, known toldOperations) {
	ctx := t.Context()
	list, err := n.operator.ListRevocations(ctx)
	if err != nil || len(list) != 2 || list[0].Person != "oidc/corp/blocked" || !list[0].Blocked || list[1].Person != "oidc/corp/revoked" || list[1].Blocked {
		t.Fatalf("the revocations are %+v, %v", list, err)
	}
	tokens, err := n.operator.ListTokens(ctx)
	if err != nil || len(tokens) != 1 || tokens[0].Name != "oidc/corp/admitted" || !tokens[0].Person || tokens[0].Role != registry.RoleObserver {
		t.Errorf("the stored tokens are %+v, %v", tokens, err)
	}

	before, after := known.Killed.Add(-time.Minute), known.Killed.Add(time.Minute)
	for name, c := range map[string]struct {
		idToken string
		want    error
	}{
		"an older token of an admitted person": {n.idToken("admitted", before), nil},
		"an older token of a revoked person":   {n.idToken("revoked", before), registry.ErrUnauthenticated},
		"a newer token of a revoked person":    {n.idToken("revoked", after), nil},
		"a newer token of a blocked person":    {n.idToken("blocked", after), registry.ErrPermissionDenied},
	} {
		if err := n.signIn(t, c.idToken); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}

	noError(t, n.operator.UnblockPerson(ctx, "oidc/corp/blocked"))
	list, err = n.operator.ListRevocations(ctx)
	noError(t, err)
	unblocked := time.UnixMilli(int64(list[0].AtMs))
	noError(t, n.signIn(t, n.idToken("blocked", unblocked.Add(2*time.Second))))
}

func checkReleasedLocks(t *testing.T, c *client.Client, leases map[string]registry.ProcessLease) {
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	lock := func(name string) {
		t.Helper()
		lease, err := client.Lock(ctx, c, name, time.Hour)
		noError(t, err)
		old := leases[name]
		if got := lease.Fence().FencingToken; got <= old.FencingToken {
			t.Errorf("the lock %s has the fencing token %d after %d", name, got, old.FencingToken)
		}
		if _, err := c.CompleteProcess(ctx, name, success, old.Fence()); !errors.Is(err, registry.ErrFenced) {
			t.Errorf("a write by the former holder of the lock %s: %v", name, err)
		}
		noError(t, lease.Release(ctx))
	}
	lock("released")

	held := leases["held"]
	claim, err := c.ClaimProcessLease(ctx, "held", worker, registry.MaxLeaseTTLMs)
	if err != nil || claim.Acquired != nil {
		t.Fatalf("a claim of the held lock: %+v, %v", claim, err)
	}
	_, err = c.RenewProcessLease(ctx, held, registry.MaxLeaseTTLMs)
	noError(t, err)
	releaseLock(t, c, held)
	lock("held")
}

// tryLock returns nil if the lock is taken.
func tryLock(t *testing.T, c *client.Client, request registry.LockRequest) *registry.ProcessLease {
	t.Helper()
	request.Owner, request.TTLMs, request.Register = worker, registry.MaxLeaseTTLMs, true
	outcome, err := c.AcquireLock(t.Context(), request)
	noError(t, err)
	return outcome.Acquired
}

func releaseLock(t *testing.T, c *client.Client, lease registry.ProcessLease) {
	t.Helper()
	noError(t, c.CompleteProcessLease(t.Context(), registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken}))
}

func checkReleasedSemaphore(t *testing.T, c *client.Client, leases map[string]registry.ProcessLease) {
	request := registry.LockRequest{Name: "semaphore", Slots: 2}
	if third := tryLock(t, c, request); third != nil {
		t.Fatalf("a semaphore with two holders has granted %+v", third)
	}
	old := leases["semaphore/slot-1"]
	releaseLock(t, c, old)
	if next := tryLock(t, c, request); next == nil || next.ProcessID != old.ProcessID || next.FencingToken <= old.FencingToken {
		t.Errorf("after the release of %+v, the semaphore has granted %+v", old, next)
	}
}

func checkReleasedTemporaryLocks(t *testing.T, c *client.Client, leases map[string]registry.ProcessLease) {
	if _, err := c.GetProcess(t.Context(), "temporary-released-early"); !errors.Is(err, registry.ErrNotFound) {
		t.Errorf("reading a lock that the release has deleted: %v", err)
	}
	awaitDeletion(t, c, "temporary-released")
	held := leases["temporary-held"]
	left, err := c.ListLocks(t.Context(), registry.LockFilter{Prefix: "temporary"}, registry.PageRequest{})
	if err != nil || len(left.Items) != 1 || !left.Items[0].Temporary || left.Items[0].FencingToken != held.FencingToken {
		t.Fatalf("the temporary locks are %+v, want only that of %+v: %v", left.Items, held, err)
	}

	releaseLock(t, c, held)
	for _, name := range []string{"temporary-held", "temporary-released", "temporary-released-early"} {
		old := leases[name].FencingToken
		if next := tryLock(t, c, registry.LockRequest{Name: name, Temporary: true}); next == nil || old == 0 || next.FencingToken <= old {
			t.Errorf("after the fencing token %d, the lock %s has granted %+v", old, name, next)
		}
	}
}

// checkReleasedStandby starts the standby on its own data directory, at another address.
func checkReleasedStandby(t *testing.T, n signInNode) {
	standby, err := n.cluster.Join()
	noError(t, err)
	if err := n.operator.AddMember(t.Context(), standby.ID, standby.Addr, false); err == nil || !strings.Contains(err.Error(), "is a standby") {
		t.Errorf("adding the standby as a voter: %v", err)
	}
	addStandby(t, n.operator, standby)
	// A report can agree without the standby's hash.
	nodetest.Eventually(t, "the standby has the leader's state", func() error {
		report, err := n.operator.VerifyState(t.Context())
		if m := report.Members; len(m) != 2 || !m[1].Standby || m[1].Hash == "" || m[1].Hash != m[0].Hash {
			return errors.Join(err, fmt.Errorf("%+v", report))
		}
		return nil
	})
}

func checkReleasedRetention(t *testing.T, n signInNode) {
	ctx, c := t.Context(), n.operator
	const minuteMs, dayMs = 60_000, 24 * 3_600_000
	want := []registry.RetentionRule{
		{CompletedMs: dayMs, FailedMs: 30 * dayMs},
		{Kind: "email", CompletedMs: dayMs, FailedMs: 30 * dayMs, WhenFullAfterMs: new(uint64(minuteMs))},
	}
	if rules, err := c.ListRetention(ctx); err != nil || !reflect.DeepEqual(rules, want) {
		t.Fatalf("the rules are %+v, %v", rules, err)
	}
	_, err := c.GetProcess(ctx, "completed-email")
	noError(t, err)

	// With this quota, the state stays nearly full even after every deletion that the rules allow.
	status, err := c.ClusterStatus(ctx)
	noError(t, err)
	node := n.cluster.Node(0)
	noError(t, node.Stop())
	node.Use(binary, fmt.Sprint("--state-quota=", status.Members[0].StateBytes/2))
	noError(t, errors.Join(node.Start(), node.AwaitReady(ctx)))
	awaitDeletion(t, c, "completed-email")
	// The leader deletes the oldest first, and these are older than that email.
	for _, id := range []string{"canceled-email", "completed-invoice", "held", "released"} {
		if _, err := c.GetProcess(ctx, id); err != nil {
			t.Errorf("%s was not retained: %v", id, err)
		}
	}
}
