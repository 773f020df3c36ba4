package decide

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestAnOlderWorkerDoesNotRepeatADeletedJob submits runs as workers of the first release do.
func TestAnOlderWorkerDoesNotRepeatADeletedJob(t *testing.T) {
	d := newDeclaring(t, fsm.NewestFormat)
	d.declare(nil, "1", 30_000)
	ran := *d.wantNext("1").Last
	submit := func(ctx context.Context, kind string, atMs uint64) error {
		registration := specOf("").Jobs[0].Registration
		registration.ID, registration.Identity.Kind = cron.JobID("s", time.UnixMilli(int64(atMs))), kind
		registration.NotBefore.AtMs = atMs
		_, err := d.r.RegisterProcess(ctx, registration)
		return err
	}
	if _, err := d.r.CompleteProcess(t.Context(), ran.ProcessID, registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}, nil); err != nil {
		t.Fatal(err)
	}
	if report, err := d.r.PruneTerminalProcesses(t.Context(), d.log.stamp+1); err != nil || report.PrunedProcesses != 1 {
		t.Fatalf("%+v (%v)", report, err)
	}
	wantCode(t, submit(t.Context(), "k", ran.AtMs), registry.CodeAlreadyExists)
	if err := submit(t.Context(), "other", ran.AtMs); err != nil {
		t.Errorf("a job of another kind: %v", err)
	}
	d.log.stamp += 2000
	for _, atMs := range []uint64{ran.AtMs + 1000, ran.AtMs + 5000} {
		if err := submit(t.Context(), "k", atMs); err != nil {
			t.Errorf("a run that is not settled: %v", err)
		}
	}
}
