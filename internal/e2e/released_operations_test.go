//go:build unix && slow

package e2e_test

import (
	"archive/zip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"reflect"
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

// TestReleasedOperationsStayInEffect starts this version's node on the locks, the people and the
// retention rules that each release has left.
func TestReleasedOperationsStayInEffect(t *testing.T) {
	for _, r := range release.Since(6) {
		for _, place := range []string{inLog, inSnapshot} {
			t.Run(r.Name()+"/"+place, func(t *testing.T) {
				n, known := openOperations(t, r, place)
				t.Run("people", func(t *testing.T) { checkReleasedPeople(t, n, known) })
				t.Run("locks", func(t *testing.T) { checkReleasedLocks(t, n.operator, known.Leases) })
				t.Run("retention by size", func(t *testing.T) { checkReleasedRetention(t, n) })
			})
		}
	}
}

func openOperations(t *testing.T, r release.Release, place string) (n signInNode, known toldOperations) {
	paralleltest.Await(t)
	files, err := zip.OpenReader(filepath.Join(releasedFolder, r.Name()+".operations.zip"))
	noError(t, err)
	defer files.Close()
	text, err := fs.ReadFile(files, path.Join(place, toldFile))
	noError(t, err)
	noError(t, json.Unmarshal(text, &known))
	offset := time.Until(known.Killed.Add(downtime))
	return startSignInNode(t, localcluster.Options{
		Binary: binary, Dir: t.TempDir(),
		Env:    func(string) []string { return []string{"HOLDFAST_TEST_WALL_OFFSET=" + offset.String()} },
		Volume: func(id, dir string) error { copyFolder(t, dir, files, path.Join(place, id)); return nil },
	}, fsm.NewestFormat), known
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
	noError(t, c.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: "held", LeaseToken: held.LeaseToken}))
	lock("held")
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
	nodetest.Eventually(t, "the completed email is deleted to make room", func() error {
		if _, err := c.GetProcess(ctx, "completed-email"); !errors.Is(err, registry.ErrNotFound) {
			return fmt.Errorf("reading it: %v", err)
		}
		return nil
	})
	// The leader deletes the oldest first, and these are older than that email.
	for _, id := range []string{"canceled-email", "completed-invoice", "held", "released"} {
		if _, err := c.GetProcess(ctx, id); err != nil {
			t.Errorf("%s was not retained: %v", id, err)
		}
	}
}
