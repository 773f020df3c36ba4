//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/work"
)

// A released leader would store the question, and accept any caller's answer.
func TestReleasedProgram_LeaderGetsNoApprovers(t *testing.T) {
	_, released := buildRelease(t, release.V0_4)
	paralleltest.Await(t)
	c, _ := startSingleNode(t, released)
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	job, err := work.Submit(ctx, c, "refund", nil, work.Attempts(1))
	noError(t, err)
	runWorker(t, c, func(w *work.Worker) {
		work.Handle(w, "refund", func(ctx context.Context, run *work.Run, _ any) (bool, error) {
			return work.QuestionWith[bool](ctx, run, "approve", time.Hour, work.Prompt{Approvers: []string{"token/finance"}}).Await(ctx)
		})
	})
	_, err = work.Await[bool](ctx, c, job.ID)
	if failure, failed := errors.AsType[*work.Failure](err); !failed || failure.Code != work.FailureUnsupported {
		t.Errorf("the job returned %v", err)
	}
}
