//go:build unix && slow

package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// TestACrashAtEveryStepOfFormingLeavesOneCluster kills a node while the cluster
// forms, and starts it again.
func TestACrashAtEveryStepOfFormingLeavesOneCluster(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, point string
		dies        int
		// withoutIt tells that the others have a leader while it is away.
		withoutIt bool
	}{
		{"the forming node before it stored anything", "form.before", 0, false},
		{"the forming node before anybody heard", "form.stored", 0, false},
		{"the forming node with its first log entry", "form.begun", 0, false},
		{"the forming node once all know", "form.told", 0, true},
		{"another node that has stored where it belongs", "form.stored", 1, true},
		{"another node with its first log entry", "form.begun", 2, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			paralleltest.Await(t)
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			cluster := crashWhileForming(ctx, t, test.point, test.dies)
			// The forming node may die before those that it greeted have asked it back.
			for test.withoutIt && !othersBelong(t, cluster, test.dies) {
				cluster.Close()
				cluster = crashWhileForming(ctx, t, test.point, test.dies)
			}
			dies := cluster.Node(test.dies)
			if test.withoutIt {
				for i, n := range cluster.Nodes() {
					if i != test.dies {
						if err := n.AwaitReady(ctx); err != nil {
							t.Fatal(err)
						}
					}
				}
			}
			if err := os.Remove(dies.DataDir + ".point"); err != nil {
				t.Fatal(err)
			}
			if err := dies.Start(); err != nil {
				t.Fatal(err)
			}
			if err := cluster.AwaitReady(ctx); err != nil {
				t.Fatal(err)
			}
			c, err := client.Dial(cluster.Addrs())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			// The leader may still wait before it dials a node again that was down.
			for {
				state, err := c.VerifyState(ctx)
				if err == nil && state.Agree && len(state.Members) == 3 {
					break
				}
				if ctx.Err() != nil {
					t.Fatalf("%+v, %v", state, err)
				}
			}
		})
	}
}

// crashWhileForming starts a cluster, one node of which dies at a named point.
func crashWhileForming(ctx context.Context, t *testing.T, point string, dies int) *localcluster.Cluster {
	t.Helper()
	cluster := newArmed(t)
	if err := os.WriteFile(pointOf(cluster.Node(dies)), []byte(point), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(cluster.Start(), cluster.Node(dies).AwaitCrash(ctx)); err != nil {
		t.Fatal(err)
	}
	return cluster
}

// othersBelong tells whether a node other than the dead one knows of the cluster. It
// tells the third.
func othersBelong(t *testing.T, cluster *localcluster.Cluster, dead int) bool {
	t.Helper()
	for i, n := range cluster.Nodes() {
		log, err := os.ReadFile(n.LogPath())
		if err != nil {
			t.Fatal(err)
		}
		if i != dead && bytes.Contains(log, []byte("joined cluster")) {
			return true
		}
	}
	return false
}
