package node_test

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
)

func TestActivityCountsJobsButNoRefusedBatch(t *testing.T) {
	t.Parallel()
	c, ctx := withCancelledJobs(t, nodetest.StartWithFixedLeader(t, 3, nil), 0), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(work.Submit(ctx, c, "mail", 1, work.ID("a")))
	must(work.Submit(ctx, c, "mail", 2, work.ID("b")))
	lease, err := c.Claim(ctx, "a", client.LocalOwner("w"), time.Hour)
	must(nil, err)
	output := registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExternal, Code: "down"}
	must(nil, lease.CompleteAndRelease(ctx, output))
	registration := registry.ProcessRegistration{
		ID: "c", Identity: registry.ProcessIdentity{Kind: "mail"}, Input: registry.ProcessInput{Kind: registry.InputExternal}, Disposition: registry.Rerunnable,
	}
	_, err = c.Batch(ctx, []registry.Operation{operation.RegisterProcess{Registration: registration}, operation.CompleteProcess{ProcessID: "none", Output: output}})
	if registry.CodeOf(err) != registry.CodeBatchRefused {
		t.Fatal(err)
	}

	activity, err := c.Activity(ctx, 0)
	must(nil, err)
	var sum registry.ActivityPoint
	for _, p := range activity.Kinds[0].Points {
		sum.Submitted, sum.Ended, sum.Failed, sum.Waiting = sum.Submitted+p.Submitted, sum.Ended+p.Ended, sum.Failed+p.Failed, p.Waiting
	}
	if sum != (registry.ActivityPoint{Submitted: 2, Ended: 1, Failed: 1, Waiting: 1}) {
		t.Errorf("%+v", sum)
	}
}
