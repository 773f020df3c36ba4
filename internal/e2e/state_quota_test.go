//go:build unix && slow

package e2e_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// TestReleasedProgram_FullClusterDrainsAfterUpgrade fills a released node with a backlog, upgrades it,
// and lets a worker of the same release run the jobs.
func TestReleasedProgram_FullClusterDrainsAfterUpgrade(t *testing.T) {
	for _, r := range release.All() {
		t.Run(r.Name(), func(t *testing.T) { drainAfterUpgrade(t, r) })
	}
}

func drainAfterUpgrade(t *testing.T, r release.Release) {
	const quota = 16 << 20
	ctx := t.Context()
	source, released := buildRelease(t, r)
	worker := buildWorker(t, source, "backlog/main.go")
	paralleltest.Await(t)
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	one, err := localcluster.NewCluster(localcluster.Options{
		Binary: released, Dir: t.TempDir(), Nodes: 1, Args: append(slices.Clone(nodetest.FastFlags), "--state-quota", fmt.Sprint(quota)),
	})
	must(err)
	t.Cleanup(func() { one.Close() })
	must(one.Start(), one.AwaitReady(ctx))
	c, err := client.Dial(one.Addrs(), client.WithRetryTimeout(nodetest.Patience))
	must(err)
	defer c.Close()
	jobs := 0
	for ; ; jobs++ {
		_, err := work.Submit(ctx, c, "report", strings.Repeat("x", 300_000))
		if errors.Is(err, registry.ErrQuotaExceeded) {
			break
		}
		must(err)
	}

	n := one.Node(0)
	must(n.Stop())
	n.Use(binary)
	must(n.Start(), n.AwaitReady(ctx))
	awaitFormat(t, one, fsm.NewestFormat)
	stop := startWorker(t, worker, "released", n.Addr)
	nodetest.Eventually(t, "the headroom is low", func() error {
		status, err := c.ClusterStatus(ctx)
		if err == nil && status.Members[0].StateBytes < quota*135/100 {
			err = fmt.Errorf("the state has %d bytes", status.Members[0].StateBytes)
		}
		return err
	})
	var completed uint64
	nodetest.Eventually(t, "all jobs have completed", func() error {
		report, err := c.PruneProcesses(ctx, 1<<62, registry.ProcessListFilter{Status: registry.StatusCompleted})
		completed += report.PrunedProcesses
		if completed < uint64(jobs) {
			return errors.Join(err, fmt.Errorf("%d of %d", completed, jobs))
		}
		return nil
	})
	steps := strings.Fields(stop())
	slices.Sort(steps)
	if ran := len(steps); ran != 2*jobs || len(slices.Compact(steps)) != ran {
		t.Errorf("%d jobs of two steps ran %d steps", jobs, ran)
	}
}
