//go:build slow

package nemesis

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

func TestAnUpgradeGoesThroughAllProgramsInOrder(t *testing.T) {
	cluster, err := localcluster.NewCluster(localcluster.Options{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cluster.Close() })
	w := &World{Cluster: cluster, Programs: []Program{{Name: "old"}, {Name: "new"}, {Name: "next"}}}
	random := rand.New(rand.NewPCG(1, 0))
	for i, want := range []string{
		"upgrade old to new, format pinned", "downgrade to old", "upgrade old to new permanently",
		"upgrade new to next, format pinned", "downgrade to new", "upgrade new to next permanently", "upgrade new to next permanently",
	} {
		if got := drawUpgrade(w, random, cluster.Node(0)).Detail; !strings.HasPrefix(got, want+": n") {
			t.Errorf("step %d is %q, not %q", i+1, got, want)
		}
	}
}
