package node_test

import (
	"context"
	"fmt"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestLeasesThatEndTogetherGetTheirOwnAnswers(t *testing.T) {
	t.Parallel()
	c, ctx := withCancelledJobs(t, nodetest.Start(t, 1, nil), 0), t.Context()
	// A wrong output makes its whole call go again end by end, so it has a round of its own.
	for _, refusal := range []registry.Code{registry.CodeFenced, registry.CodeInvalidArgument} {
		together := make(chan struct{})
		var ending sync.WaitGroup
		for i := range 30 {
			job, err := work.Submit(ctx, c, "job", i)
			if err != nil {
				t.Fatal(err)
			}
			lease, err := c.Claim(ctx, job.ID, client.LocalOwner("w"), time.Hour)
			if err != nil {
				t.Fatal(err)
			}
			want, output := []registry.Code{0, 0, refusal}[i%3], registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: fmt.Append(nil, i)}
			switch want {
			case registry.CodeInvalidArgument:
				output.Value = registry.JSON(`{`)
			case registry.CodeFenced:
				if err := c.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: job.ID, LeaseToken: lease.Fence().LeaseToken}); err != nil {
					t.Fatal(err)
				}
			}
			ending.Go(func() {
				<-together
				ended := lease.CompleteAndRelease(ctx, output)
				if job, err := work.Status(ctx, c, job.ID); err != nil || registry.CodeOf(ended) != want || job.State.Terminal() != (want == 0) {
					t.Errorf("end %d: %v, want %v; the job is %s, %v", i, ended, want, job.State, err)
				}
			})
		}
		close(together)
		ending.Wait()
	}
}

func TestAJobTakesTwoCalls(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	nodes := nodetest.Start(t, 1, withHTTP)
	c := withCancelledJobs(t, nodes, 0)
	ctx, stop := context.WithTimeout(t.Context(), nodetest.Patience)
	w := work.NewWorker(c)
	work.Handle(w, "job", func(context.Context, *work.Run, int) (int, error) { stop(); return 1, nil })
	job, err := work.Submit(ctx, c, "job", 0)
	if err == nil {
		err = w.Run(ctx)
	}
	stop()
	if err != nil {
		t.Fatal(err)
	}
	_, metrics := get(t, "http://"+nodes.Nodes[0].HTTPAddr()+"/metrics")
	for _, method := range []string{"RecordFirstStarted", "GetProcess", "Batch"} {
		if regexp.MustCompile(`/` + method + `".*} [1-9]`).MatchString(metrics) {
			t.Errorf("%s was called", method)
		}
	}
	if job, err = work.Status(t.Context(), c, job.ID); job.State != registry.StateCompleted || job.StartedAt.IsZero() || job.Runs.Attempts != 1 {
		t.Errorf("%+v, %v", job, err)
	}
}
