package integration_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestPermits_AreUnsupportedInFormat3(t *testing.T) {
	t.Parallel()
	c := dial(t, nodetest.Start(t, 1, func(c *node.Config) { c.HoldFormat = 3 }))
	attempts := make(chan work.Settled, 10)
	startWorker(t, c, func(ctx context.Context, run *work.Run, _ any) (any, error) {
		_, err := work.Do(ctx, run, "counted", func(ctx context.Context) (any, error) { return nil, work.ReportUsage(ctx, work.Units{"tokens": 1}) })
		_, _ = work.Do(ctx, run, "limited", func(context.Context) (any, error) { panic("it has run") }, work.StepLimitKeys("api"))
		return nil, err
	}, work.WithObserver(func(s work.Settled) { attempts <- s }))
	_, err := work.Submit(t.Context(), c, "email", nil, work.Budget(work.Units{"tokens": 1}))
	if !errors.Is(err, registry.ErrUnsupported) {
		t.Errorf("a job with a budget: %v", err)
	}
	job, err := work.Submit(t.Context(), c, "email", nil, work.Backoff(time.Hour, 0))
	check(t, err)
	next(t, attempts, "an attempt")
	job, err = work.Status(t.Context(), c, job.ID)
	check(t, err)
	if job.State.Terminal() || job.Code != work.FailureUnsupported || !strings.Contains(fmt.Sprint(job.Runs.Warnings), "not counted") {
		t.Errorf("the job is %v with the code %q and the warnings %q", job.State, job.Code, job.Runs.Warnings)
	}
}
