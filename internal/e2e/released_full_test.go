//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// recordedOnce has the releases with a COMMIT.full.zip and a COMMIT.journals.zip.
var recordedOnce = []release.Release{release.V0_1, release.V0_2, release.V0_3, release.V0_4, release.V0_5, release.V0_6, release.V0_7}

// TestStoredData_FullClustersDrain runs a backlog that has filled a release's node to its state quota.
func TestStoredData_FullClustersDrain(t *testing.T) {
	t.Parallel()
	for _, r := range recordedOnce {
		t.Run(r.Version, func(t *testing.T) {
			t.Parallel()
			drainFullCluster(t, r)
		})
	}
}

func drainFullCluster(t *testing.T, r release.Release) {
	const quota = 16 << 20
	ctx := t.Context()
	n := startReleasedNode(t, r.Name()+".full.zip", ".", 0, "--state-quota", strconv.Itoa(quota))
	jobs, err := strconv.Atoi(readText(t, n.dir, "jobs.txt"))
	noError(t, err)

	var mu sync.Mutex
	runs := make(map[string]int)
	report := func(ctx context.Context, run *work.Run, _ string) (string, error) {
		for _, step := range []string{"fetch", "send"} {
			_, err := work.Do(ctx, run, step, func(context.Context) (string, error) {
				mu.Lock()
				defer mu.Unlock()
				runs[run.ID()+"/"+step]++
				return strings.Repeat("x", 100_000), nil
			})
			if err != nil {
				return "", err
			}
		}
		return "sent", nil
	}
	stop := runWorker(t, n.Client, func(w *work.Worker) { work.Handle(w, "report", report) }, work.WithConcurrency(4))
	nodetest.Eventually(t, "the headroom is low", func() error {
		status, err := n.ClusterStatus(ctx)
		if err == nil && status.Members[0].StateBytes < quota*135/100 {
			err = fmt.Errorf("the state has %d bytes", status.Members[0].StateBytes)
		}
		return err
	})
	var completed uint64
	nodetest.Eventually(t, "all jobs have completed", func() error {
		pruned, err := n.PruneProcesses(ctx, 1<<62, registry.ProcessListFilter{Status: registry.StatusCompleted})
		completed += pruned.PrunedProcesses
		if completed < uint64(jobs) {
			return errors.Join(err, fmt.Errorf("%d of %d", completed, jobs))
		}
		return nil
	})
	stop()
	if len(runs) != 2*jobs {
		t.Errorf("%d jobs of two steps ran %d steps", jobs, len(runs))
	}
	for step, times := range runs {
		if times != 1 {
			t.Errorf("%s ran %d times", step, times)
		}
	}
}
