package integration_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestHungHandlers_AreShownByTheCluster(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	c, release := dial(t, nodetest.Start(t, 1, nil)), make(chan struct{})
	startWorker(t, c, func(context.Context, *work.Run, any) (any, error) {
		<-release
		return nil, nil
	}, work.WithLeaseTTL(2*time.Second))
	awaitHung := func(want uint64) {
		nodetest.Eventually(t, fmt.Sprint(want, " hung handlers"), func() error {
			list, err := c.ListWorkers(t.Context(), registry.WorkerQuery{})
			check(t, err)
			status, err := c.ClusterStatus(t.Context())
			check(t, err)
			found := slices.ContainsFunc(status.Findings, func(f registry.Finding) bool { return strings.Contains(f.Text, "hung handlers") })
			if len(list.Workers) != 1 || list.Workers[0].Hung != want || found != (want > 0) {
				return fmt.Errorf("the workers are %+v, and the findings %+v", list.Workers, status.Findings)
			}
			return nil
		})
	}
	registerWork(t, c, "j", registry.Rerunnable, work.Attempts(1), work.AttemptTimeout(time.Millisecond))
	awaitHung(1)
	close(release)
	awaitHung(0)
}
